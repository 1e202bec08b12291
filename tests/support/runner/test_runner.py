"""The functions of tests/run, on a machine that each test makes up."""

import json
import re
import shlex
import signal
import subprocess
import unittest
from pathlib import Path

TOP = Path(__file__).resolve().parents[3]
PRELUDE = """
set -euo pipefail
for part in scratch environment suites needs install rust advisories full smoke; do
    source tests/support/runner/$part.sh
done
make_scratch
# The clean-up must not touch the files of the run that these tests are part of.
cd "$scratch"
OPT_IN_TESTS=$scratch/opt-in-tests
"""
# A cargo whose every target has the same three tests. It prints its arguments if it runs any.
FAKE_CARGO = """
cargo() {
    case "$*" in
        *"--list --ignored") echo "b::opt_in: test" ;;
        *--list) printf '%s: test\\n' a::one a::two b::opt_in ;;
        *) echo "cargo $*"; [[ $* != *"--test broken -- "* ]] ;;
    esac
}
"""


def start(script):
    return subprocess.Popen(
        ["bash", "-c", PRELUDE + script],
        cwd=TOP,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


class Runner(unittest.TestCase):
    def output(self, script, code=0):
        shell = start(script)
        output, _ = shell.communicate(timeout=600)
        self.assertEqual(shell.returncode, code, output)
        return output

    def test_a_skip_is_named_and_fails_only_where_none_is_allowed(self):
        script = """
            lacks root "no sudo"
            suite first "curl, root" false
            suite second curl true
        """
        output = self.output(script + "report true")
        self.assertIn("For lack of root (no sudo):\n  the suite first\n", output)
        self.assertRegex(output, "second +passed")
        self.output(script + "report false", code=1)

    def test_a_run_that_skips_everything_fails(self):
        script = 'lacks root gone; suite set-up "" true; suite only root true; report true'
        self.assertIn("no suite has passed", self.output(script, code=1))

    def test_a_failure_in_the_background_fails_the_run(self):
        for failure in ['suite lint "" false', "false"]:
            script = f"job() {{ {failure}; }}; start_beside job; finish_beside job; report true"
            self.output(script, code=1)

    def test_the_end_of_a_failed_suite_is_repeated(self):
        output = self.output("""
            REPEATED_LINES=2
            parts() {
                sleep 3600 &
                suite bad "" sh -c 'seq 3 >&2; false'
                suite good "" echo fine
            }
            keep_output parts
            repeat_failures
        """)
        shown = "=== bad\n1\n2\n3\n=== good\nfine\n"
        self.assertEqual(output, shown + "=== the end of bad, which failed\n2\n3\n")

    def test_only_tests_with_an_unmet_need_are_left_out(self):
        output = self.output("""
            lacks Redis gone
            printf '%s\n' "a needs nginx" "b needs nginx, Redis" "c not a test" >"$OPT_IN_TESTS"
            tests_left_out nextest <"$OPT_IN_TESTS"
            print_skipped
        """)
        self.assertEqual(output, "b\nc\n=== skipped\nFor lack of Redis (gone):\n  b\n")

    def test_only_test_binaries_are_taken_from_the_messages_of_cargo(self):
        def message(path, is_test):
            built = {"target": {"test": True}, "profile": {"test": is_test}, "executable": path}
            return json.dumps(built, separators=(",", ":"))

        messages = [message(None, False), message("/program", False), message("/a test", True)]
        script = f"printf '%s\\n' {shlex.join(messages)} | test_binaries_among"
        self.assertEqual(self.output(script), "/a test\n")

    def test_the_workflow_has_a_job_for_each_part_that_needs_no_quiet_machine(self):
        parts = self.output('echo "${SCHEDULED_PARTS[@]}"').split()
        workflow = (TOP / ".github/workflows/full.yml").read_text()
        self.assertIn("bite", parts)
        self.assertEqual(re.findall(r"(?m)^ +- ([a-z-]+)$", workflow), parts)

    def test_the_scanner_gets_what_maven_resolves_and_a_failure_of_either_counts(self):
        script = r"""
            tools=tools
            git() { printf '%s\n' Cargo.lock java/pom.xml; }
            mvn() {
                printf '%s\n' own:project:jar:1 '+- a:b:jar:2:compile (optional)' \
                    '|  \- c:d:jar:linux:3:test' >tree
            }
            osv-scanner() { echo "$*"; cat java/pom.xml; }
        """
        output = self.output(script + "scan_lock_files")
        self.assertRegex(output, r"--lockfile Cargo.lock --lockfile gradle.lockfile:\S+/java/pom")
        self.assertEqual(output.splitlines()[1:], ["a:b:2=", "c:d:3="])
        for program in ["mvn", "osv-scanner"]:
            failure = f'{program}() {{ false; }}; touch tree; suite scan "" scan_lock_files'
            self.output(f"{script}{failure}; report true", code=1)

    def test_a_test_cannot_be_ignored_without_a_known_need(self):
        for reason in ["", "flaky", "needs Rediss", "needs nginx and Redis"]:
            script = f'echo "a {reason}" | tests_left_out nextest'
            self.assertIn(f'a is ignored with "{reason}"', self.output(script, code=1))

    def test_a_test_cannot_need_a_program_that_its_run_does_not_install(self):
        output = self.output('echo "a needs Valgrind" | tests_left_out nextest', code=1)
        self.assertIn("RUST_TEST_NEEDS", output)

    def test_a_package_that_apt_lacks_costs_no_other(self):
        output = self.output("""
            apt-cache() {
                case $2 in
                    nginx | redis-server) echo "  Candidate: 1.0" ;;
                    nginx-light) echo "  Candidate: (none)" ;;
                esac
            }
            package_names nginx Chromium Redis
            first_unmet "nginx, Redis, Chromium"
        """)
        lines = ["nginx", "redis-server", "Chromium (apt has no package chromium-headless-shell)"]
        self.assertEqual(output.splitlines(), lines)

    def test_smoke_runs_the_named_tests_and_ends_with_its_verdict(self):
        output = self.output(FAKE_CARGO + 'SMOKE_TESTS=(whole "part a::tw"); smoke')
        self.assertIn("--bin leasehold --test whole --test part\n", output)
        self.assertIn("--test whole -- --exact a::one a::two\n", output)
        self.assertIn("--test part -- --exact a::two\n", output)
        self.assertIn("The smoke test has passed.", output.splitlines()[-1])

    def test_smoke_fails_if_a_test_fails_is_gone_or_is_ignored(self):
        for entry in ["broken", "part a::one a::gone", "part b::opt_in", "part one"]:
            output = self.output(FAKE_CARGO + f'SMOKE_TESTS=("{entry}" whole); smoke', code=1)
            self.assertRegex(output, "whole +passed")
            self.assertEqual(output.splitlines()[-1], "The smoke test has FAILED.")

    def test_smoke_does_not_use_root_to_clean_up(self):
        script = """
            SMOKE_TESTS=(whole)
            tests/support/runner/as-root() { echo "as root"; }
            with_root_if_needed false
            smoke >/dev/null
            with_root_if_needed false || echo "gave up"
        """
        self.assertEqual(self.output(FAKE_CARGO + script), "as root\ngave up\n")

    def test_the_suites_get_the_variables_of_the_tests_but_not_those_of_the_product(self):
        output = self.output("""
            export LEASEHOLD_SERVER=other LEASEHOLD_SEED=7 PGHOST=other TZ=Asia/Tokyo no_proxy=own
            umask 077
            clean_environment
            echo "${LEASEHOLD_SERVER-}${PGHOST-}$LEASEHOLD_SEED $TZ $NO_PROXY $(umask)"
        """)
        self.assertEqual(output, "7 UTC own,localhost,127.0.0.1,::1 0022\n")

    def test_an_interrupt_ends_an_orphan_that_ignores_it_and_removes_the_files(self):
        shell = start("""
            (setsid sh -c 'trap "" TERM; mktemp; exec sleep 3600' &)
            env -i sleep 3600 &
            echo started
            wait
        """)
        lines = {shell.stdout.readline().strip() for _ in range(2)}
        (file,) = map(Path, lines - {"started"})
        self.assertTrue(file.is_file())
        shell.send_signal(signal.SIGTERM)
        # The server keeps the pipe open for as long as it lives.
        shell.communicate(timeout=600)
        self.assertEqual(shell.returncode, 143)
        self.assertFalse(file.parent.exists())
