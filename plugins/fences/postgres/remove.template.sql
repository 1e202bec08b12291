-- Removes the Leasehold fence (the kit: the functions in the schema `leasehold`) from a database.
-- The script is one statement, so it is atomic. `leasehold fence remove` makes it from a template,
-- into which it inserts a query from install.sql.
--
--   leasehold fence remove --print > remove.sql
--   psql -v ON_ERROR_STOP=1 -f remove.sql
--
-- The script fails while any table is in trigger mode, which means that leasehold.protect has put
-- triggers on it. It keeps the highest token of every resource, so that a later installation
-- continues with them. To change that, set one or both of these beforehand, in the same session:
--
--   SET leasehold.unprotect = 'yes';       takes the tables out of trigger mode
--   SET leasehold.forget_tokens = 'yes';   forgets the tokens: from then on, and also after a later
--                                          installation, a holder whose lock ended long ago can write.
--                                          Safe once every process that held a lock has ended.
--
-- Behind a connection pooler, write BEGIN; SET LOCAL ...; then this script; then COMMIT.

DO $kit$
DECLARE
    path constant pg_catalog.text := pg_catalog.current_setting('search_path');
    callers_timeout constant pg_catalog.text := pg_catalog.current_setting('lock_timeout');
    unprotect boolean;
    forget boolean;
    owner pg_catalog.oid;
    -- Whether the role that logged in owns the schema and the table of tokens.
    ours boolean;
    tables pg_catalog.regclass[];
    one pg_catalog.record;
    -- The functions and the tables of the kit that exist. The function `keep`, which refuses the
    -- deletion of tokens, is left out, because it stays for as long as the tokens do.
    calls pg_catalog.regprocedure[];
    places pg_catalog.regclass[];
    -- Whether leasehold.fence, the table of tokens, existed at the start.
    fenced boolean;
    -- The number of resources that have a token, if they could be counted.
    kept bigint;
    -- Two pieces of the final notice.
    told pg_catalog.text;
    resources pg_catalog.text;
BEGIN
    -- Fix the search path first, so that no function or operator of another role runs with the
    -- rights of the caller. For the same reason this script calls no function of the kit, which
    -- another role may own.
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    -- At a stricter isolation level, the script would not see what other sessions commit while it
    -- waits for a lock.
    IF current_setting('transaction_isolation') NOT IN ('read committed', 'read uncommitted') THEN
        RAISE EXCEPTION 'the leasehold kit is removed in a transaction that is READ COMMITTED, and this one is %',
            upper(current_setting('transaction_isolation'))
            USING ERRCODE = 'invalid_transaction_state',
                  HINT = 'BEGIN ISOLATION LEVEL READ COMMITTED, or before it SET default_transaction_isolation = ''read committed''.';
    END IF;
    unprotect := coalesce(current_setting('leasehold.unprotect', true), '') = 'yes';
    forget := coalesce(current_setting('leasehold.forget_tokens', true), '') = 'yes';
    -- Limit all waits for locks. The first is for the advisory lock below, which install.sql takes
    -- too, so that an installation and a removal cannot overlap.
    IF current_setting('lock_timeout') = '0' THEN
        PERFORM set_config('lock_timeout', '10s', true);
    END IF;
    PERFORM pg_advisory_xact_lock(7810758011010182508);
    SELECT n.nspowner INTO owner FROM pg_namespace AS n WHERE n.nspname = 'leasehold';
    IF NOT pg_has_role(owner, 'USAGE') THEN
        RAISE EXCEPTION 'the schema leasehold belongs to %', pg_get_userbyid(owner)
            USING ERRCODE = 'insufficient_privilege',
                  HINT = format('Remove the kit as %I, or as a superuser.', pg_get_userbyid(owner));
    END IF;
    -- Refuse to go on if there are objects that the kit did not create. Reading a table can run
    -- code that is attached to it, such as an index predicate. Missing objects do not stop the
    -- removal.
    FOR one IN
        {the query of install.sql, which `leasehold fence remove --print` puts here}
    LOOP
        CONTINUE WHEN one.gone;
        RAISE EXCEPTION '% is not of the kit''s making', one.what
            USING ERRCODE = 'wrong_object_type',
                  HINT = coalesce('Look at what it does. To undo it: ' || one.undo,
                      'Look at what is there, and set it right. What a newer kit has made, its own scripts know.');
    END LOOP;

    -- Everything left belongs to the kit. Any part may be missing.
    SELECT array_agg(p.oid::regprocedure) INTO calls FROM pg_proc AS p JOIN pg_namespace AS n ON n.oid = p.pronamespace
        WHERE n.nspname = 'leasehold' AND p.proname <> 'keep';
    SELECT array_agg(c.oid::regclass ORDER BY c.relname) INTO places FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = c.relnamespace
        WHERE n.nspname = 'leasehold' AND c.relname IN ('fence', 'kit') AND c.relkind = 'r';
    fenced := to_regclass('leasehold.fence') IS NOT NULL;
    IF calls IS NULL AND places IS NULL AND to_regprocedure('leasehold.keep()') IS NULL THEN
        RAISE NOTICE 'the leasehold kit is not installed here';
        PERFORM set_config('search_path', path, true), set_config('lock_timeout', callers_timeout, true);
        RETURN;
    END IF;

    -- If the table of tokens is lost, the remaining functions are the only sign that it ever
    -- existed. Once they are dropped, the next installation would silently create an empty table,
    -- which accepts every stale token.
    IF NOT fenced AND NOT forget THEN
        RAISE EXCEPTION 'table leasehold.fence is gone, and the highest tokens with it'
            USING ERRCODE = 'object_not_in_prerequisite_state',
                  HINT = 'Bring it back from a backup. Or, once every process that held a lock has ended, '
                      || 'SET leasehold.forget_tokens = ''yes'' (`leasehold fence remove --forget-tokens`).';
    END IF;

    -- Find the tables in trigger mode by their triggers. That includes a detached partition, which
    -- keeps a trigger from the time when its parent was protected.
    SELECT array_agg(DISTINCT t.tgrelid::regclass) INTO tables
        FROM pg_trigger AS t JOIN pg_proc AS p ON p.oid = t.tgfoid
        WHERE t.tgparentid = 0 AND p.pronamespace = 'leasehold'::regnamespace
            AND p.proname IN ('fenced', 'misplaced');
    IF tables IS NOT NULL AND NOT unprotect THEN
        RAISE EXCEPTION 'these tables are in trigger mode: %', array_to_string(tables, ', ')
            USING ERRCODE = 'dependent_objects_still_exist',
                  HINT = 'Call leasehold.unprotect for each, or SET leasehold.unprotect = ''yes'' before this script.';
    END IF;
    FOR one IN
        SELECT t.tgname, t.tgrelid::regclass AS place FROM pg_trigger AS t JOIN pg_proc AS p ON p.oid = t.tgfoid
        WHERE t.tgparentid = 0 AND p.pronamespace = 'leasehold'::regnamespace
            AND p.proname IN ('fenced', 'misplaced')
    LOOP
        EXECUTE format('DROP TRIGGER %I ON %s', one.tgname, one.place);
    END LOOP;

    -- Nothing is dropped with CASCADE. If another object depends on the kit, the removal fails with
    -- an error that names it.
    IF to_regclass('leasehold.protected') IS NOT NULL THEN
        DROP VIEW leasehold.protected;
    END IF;
    FOR one IN SELECT c.call FROM unnest(calls) AS c (call) LOOP
        EXECUTE format('DROP FUNCTION %s', one.call);
    END LOOP;

    -- Count the tokens only if the owner of the table is the one who logged in. Reading a table can
    -- run code of its owner, and SET ROLE would not confine that code, which can undo it.
    SELECT count(*) = 2 INTO ours FROM (
            SELECT nspowner FROM pg_namespace WHERE nspname = 'leasehold'
            UNION ALL SELECT relowner FROM pg_class WHERE oid = to_regclass('leasehold.fence')
        ) AS o (owner)
        WHERE pg_get_userbyid(o.owner) = current_user AND current_user = session_user;
    IF ours THEN
        LOCK TABLE leasehold.fence IN ACCESS SHARE MODE;
        SELECT count(*) INTO kept FROM leasehold.fence;
    END IF;
    told := CASE WHEN calls IS NULL THEN 'the leasehold kit was removed before' ELSE 'the leasehold kit is removed' END;
    resources := coalesce(' of ' || kept || ' resources', '');
    IF forget THEN
        FOR one IN SELECT p.place FROM unnest(places) AS p (place) LOOP
            EXECUTE format('DROP TABLE %s', one.place);
        END LOOP;
    END IF;
    -- If the table of tokens stays, so does its trigger against deletions, which needs this
    -- function.
    IF forget AND to_regprocedure('leasehold.keep()') IS NOT NULL THEN
        DROP FUNCTION leasehold.keep();
    END IF;
    IF forget THEN
        DROP SCHEMA leasehold;
    END IF;
    IF to_regclass('leasehold.fence') IS NOT NULL THEN
        RAISE NOTICE '%; the highest tokens% are kept in leasehold.fence', told, resources
            USING HINT = 'To forget them as well: SET leasehold.forget_tokens = ''yes'' and run this script again.';
    ELSIF fenced THEN
        RAISE NOTICE '%, and the highest tokens% are forgotten', told, resources;
    ELSE
        RAISE NOTICE '%; there was no table leasehold.fence any more, and no token to forget', told
            USING HINT = 'Installed again, it lets whoever held a lock before write.';
    END IF;
    PERFORM set_config('search_path', path, true), set_config('lock_timeout', callers_timeout, true);
END
$kit$;
