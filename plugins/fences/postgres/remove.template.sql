-- Removes Leasehold's fence from a database. One statement, so all of it or nothing.
--
--   leasehold fence remove --print > remove.sql
--   psql -v ON_ERROR_STOP=1 -f remove.sql
--
-- It is refused while tables are in trigger mode, and it keeps the highest token of every resource, so
-- that install.sql goes on where it was. Two settings, given before it in the same session, change that:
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
    ours boolean;
    tables pg_catalog.regclass[];
    one pg_catalog.record;
    -- The existing functions and tables, and the number of resources.
    calls pg_catalog.regprocedure[];
    places pg_catalog.regclass[];
    fenced boolean;
    kept bigint;
    told pg_catalog.text;
    resources pg_catalog.text;
BEGIN
    -- Pin the path first: no other role's code may run with the caller's rights. That includes
    -- the kit's functions, which another role may own.
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    -- An older snapshot would hide what others commit while this script waits.
    IF current_setting('transaction_isolation') NOT IN ('read committed', 'read uncommitted') THEN
        RAISE EXCEPTION 'the leasehold kit is removed in a transaction that is READ COMMITTED, and this one is %',
            upper(current_setting('transaction_isolation'))
            USING ERRCODE = 'invalid_transaction_state',
                  HINT = 'BEGIN ISOLATION LEVEL READ COMMITTED, or before it SET default_transaction_isolation = ''read committed''.';
    END IF;
    unprotect := coalesce(current_setting('leasehold.unprotect', true), '') = 'yes';
    forget := coalesce(current_setting('leasehold.forget_tokens', true), '') = 'yes';
    -- Before the first wait, which is for an installer.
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
    -- Reading a table runs attached code, such as an index predicate, so refuse foreign objects.
    -- Missing objects do not stop the removal.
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

    -- The functions are the only evidence of the lost table. Without them, the next installation
    -- would create an empty fence.
    IF NOT fenced AND NOT forget THEN
        RAISE EXCEPTION 'table leasehold.fence is gone, and the highest tokens with it'
            USING ERRCODE = 'object_not_in_prerequisite_state',
                  HINT = 'Bring it back from a backup. Or, once every process that held a lock has ended, '
                      || 'SET leasehold.forget_tokens = ''yes'' (`leasehold fence remove --forget-tokens`).';
    END IF;

    -- A partition that was detached still has the trigger that the table above it gave it.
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

    -- No CASCADE anywhere: what somebody else has built on the kit stops the removal, and is named.
    IF to_regclass('leasehold.protected') IS NOT NULL THEN
        DROP VIEW leasehold.protected;
    END IF;
    FOR one IN SELECT c.call FROM unnest(calls) AS c (call) LOOP
        EXECUTE format('DROP FUNCTION %s', one.call);
    END LOOP;

    -- Code can undo SET ROLE, so only the owner's own session counts the rows.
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
    -- A fence that stays has its trigger, which needs the function.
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
