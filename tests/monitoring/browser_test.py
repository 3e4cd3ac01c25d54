#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The page in headless Chromium, with mouse and keyboard, against a real lab."""
import importlib.util
import os
import re
import shlex
import signal
import tempfile
import unittest
import urllib.parse
from pathlib import Path

import support
from support import Lab, Web, exchange, wait_for

HAS_SELENIUM = importlib.util.find_spec("selenium") is not None
if HAS_SELENIUM:
    from browser import Browser, large_cluster

ENTER, ESCAPE, DOWN = "\ue007", "\ue00c", "\ue015"  # WebDriver's codes for these keys.
MARKUP = "<img src=x onerror=alert(1)>"


@support.needs("chromium", "chromedriver")
@unittest.skipUnless(HAS_SELENIUM, "needs python3-selenium, which tools/dev test --all installs")
class WithBrowser(unittest.TestCase):
    page: "Browser"

    @classmethod
    def setUpClass(cls) -> None:
        cls.page = cls.enterClassContext(Browser())

    def tearDown(self) -> None:
        self.assertEqual(self.page.errors(), [])

    def assert_fits_the_window(self) -> None:
        self.assertEqual(self.page.evaluate("[document.documentElement, ...document.querySelectorAll('.table')]"
                                            ".filter((each) => each.scrollWidth > each.clientWidth).length"), 0)


class InALab(WithBrowser):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(3))
        self.secret = self.enterContext(tempfile.TemporaryDirectory()) + "/secret"
        self.web = self.enterContext(Web(self.lab[1], "--secret-file", self.secret))

    def await_place(self, pid: int, node: str) -> None:
        """Waits for homed's word, and for the page to have finished the move."""
        wait_for(f"{pid} on {node}", lambda: self.lab[1].omctl("where", pid).stdout == node + "\n")
        self.page.find(".toast:last-child", f"({pid}) now runs on {node}")

    def test_a_job_shows_its_nodes_and_its_end(self) -> None:
        program = self.lab.echo(1, MARKUP, job=("-n", "node2"))
        self.page.open(self.web.url + "#jobs")
        self.page.click("table.jobs tbody tr", "Running")
        self.page.find(".process-panel .command-line", MARKUP)
        self.page.find(".process-panel .node-name", "node2")
        self.page.find('table.users .shares[title*="node2"]')
        self.assert_fits_the_window()
        program.communicate()
        self.page.find("table.jobs tr[aria-current]", "Ended")

    def test_the_jobs_name_a_visited_node_that_does_not_answer(self) -> None:
        self.lab[1].omctl("migrate", self.lab.echo(1).pid, "node2")
        homed = self.lab.status["nodes"][1]["homed_pid"]
        os.kill(homed, signal.SIGSTOP)
        self.addCleanup(os.kill, homed, signal.SIGCONT)
        self.page.open(self.web.url + "#jobs")
        self.page.find(".banner.notice", "CPU time on node2 may be missing")

    def test_a_drag_moves_the_process(self) -> None:
        program = self.lab.echo(1)
        row = f'tr[data-process="{program.pid}@node1"]'
        self.page.open(self.web.url + "#processes")
        self.page.drag(row, '[data-node="node3"]', release=False)
        self.page.find('[data-node="node3"][data-drop="over"]')
        self.page.press(ESCAPE)
        self.page.release()
        self.page.drag(row, '[data-node="node2"]')
        self.await_place(program.pid, "node2")
        exchange(program, 50)
        self.assertEqual(self.lab[1].metric("omig_moves_total"), 1)

        self.page.click(row)
        self.page.find(".why", "It runs on node2 because it was moved there from node1 on request.")
        self.page.find('[data-fact="In calls at home"]', "of this stay")
        self.assertEqual(self.page.texts(".stays .node-name"), ["node2", "node1"])

        self.page.click("nav a", "Cluster")
        self.page.find('.edge[data-from="node1"][data-to="node2"]')
        self.page.drag("circle.process", '.map [data-node="node3"] .disc')
        self.await_place(program.pid, "node3")
        self.page.click("nav a", "History")
        self.page.find('.stay[data-on="node3"]')
        self.assertEqual(len(self.page.texts(f'[data-timeline="{program.pid}@node1"] .stay')), 3)
        for span in ("Hour", "Day"):
            self.page.click(".segmented button", span)
            wait_for("six graphs of node2", lambda: len(self.page.texts('[data-series="node2"][d^="M"]')) == 6)

    def test_the_keyboard_moves_locks_and_brings_home(self) -> None:
        first, second = sorted(self.lab.echo(1).pid for _ in range(2))
        self.page.open(self.web.url + "#processes")
        self.page.find(f'tr[data-process="{second}@node1"]')
        self.page.find(f'tr[data-process="{first}@node1"]').send_keys(DOWN)
        self.page.press("m", "3", ENTER)
        self.await_place(second, "node3")
        self.page.press("l")
        self.page.find("tr .locked")
        self.assertTrue(self.lab[1].ask("why", pid=second)["locked"])
        self.page.press("h")
        self.await_place(second, "node1")
        self.assertEqual(self.lab[1].ask("where", pid=first)["moves"], 0)

    def test_processes_are_filtered_sorted_and_shown_as_text(self) -> None:
        self.page.open(self.web.url + "#processes", width=380)
        self.page.find(".empty", "No program runs under omig here")
        pids = sorted((str(self.lab.echo(1, word).pid) for word in (MARKUP, "plain")), key=int)
        wait_for("both rows", lambda: self.page.texts("td.pid") == pids)
        self.page.click("th button", "PID")
        self.assertEqual(self.page.texts("td.pid"), pids[::-1])
        self.page.find('input[aria-label="Filter processes"]').send_keys("onerror")
        self.assertEqual(len(self.page.texts("td.pid")), 1)
        self.page.click("tbody tr")
        self.page.find(".command-line", MARKUP)
        self.page.find(".why", "this node moves nothing by itself")
        self.assertEqual(self.page.texts("main img"), [])
        self.assert_fits_the_window()
        self.page.click(".segmented button", "Away")
        self.page.find(".empty", "No process matches")

    def test_nodes_are_blocked_and_their_guests_expelled(self) -> None:
        guest = self.lab.echo(2)
        self.page.open(self.web.url)
        self.page.find(".connection.live")
        self.page.evaluate("void new MutationObserver(() => { window.flown ||= !!document.querySelector('.move') })"
                           ".observe(document.body, {childList: true, subtree: true})")
        self.lab[2].omctl("migrate", guest.pid, "node3")
        self.page.find('.edge[data-from="node2"][data-to="node3"]')
        self.assertTrue(self.page.evaluate("window.flown"))

        self.page.click('tr[data-node="node3"]')
        self.page.find(".node-panel .hint", "omctl set remote_admin on")
        self.lab[3].omctl("set", "remote_admin", "on")
        self.page.click(".node-panel button", "Expel")
        self.page.click("dialog button", "Expel")
        wait_for("the guest's return", lambda: self.lab[2].ask("where", pid=guest.pid)["where"] == "home")
        self.page.find('tr[data-node="node3"] .badge', "Blocked")

        self.lab[2].omctl("migrate", guest.pid, "node1")
        self.page.click('tr[data-node="node1"]')
        self.page.click(".node-panel button", "Block")
        self.page.find(".node-panel .badge", "Blocked")
        self.assertTrue(self.lab[1].ask("settings")["settings"]["block"])
        self.page.click(".node-panel button", "Expel")
        self.page.click("dialog button", "Expel")
        self.page.find(".toast", "node1 has no guests")
        self.assertEqual(self.lab[2].omctl("where", guest.pid).stdout, "node2\n")
        self.page.click(".node-panel button", "Unblock")
        self.page.find(".node-panel .badge", "Up")

    def test_a_refused_move_says_why(self) -> None:
        program = self.lab.echo(1)
        self.lab[2].omctl("set", "block", "on")
        self.page.open(self.web.url + "#processes")
        self.page.drag(f'tr[data-process="{program.pid}@node1"]', '[data-node="node2"]')
        self.page.find(".toast.error", "node2 takes no guests")

    def test_a_lost_connection_comes_back(self) -> None:
        self.page.open(self.web.url)
        self.page.find(".connection.live")
        self.lab.stop_homed(1)
        self.page.find(".banner", "homed is not running")
        self.lab.restart_homed(1)
        self.page.find(".connection.live")
        support.end(self.web.process)
        self.page.find(".banner", "The connection to omctl web is lost")
        listen = ("--listen", f"127.0.0.1:{self.web.port}")
        with Web(self.lab[1], *listen):
            self.page.find(".banner", "This link is no longer valid")
        self.enterContext(Web(self.lab[1], *listen, "--secret-file", self.secret))
        self.page.find(".connection.live")
        self.assertEqual(self.page.texts(".banner[role=alert]"), [])


@support.needs_xterm
class WithATerminal(WithBrowser):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(2))
        self.node = self.lab[1]
        self.node.env["SHELL"] = "/bin/sh"

    def expect(self, pattern: str) -> re.Match[str]:
        """The terminal may draw on a canvas, so its text is read by selecting it."""
        script = ("import('./terminal.js').then(({terminal}) => { terminal.selectAll();"
                  "const text = terminal.getSelection(); terminal.clearSelection(); return text; })")
        return wait_for(pattern, lambda: re.search(pattern, self.page.evaluate(script)))

    def open_terminal(self, width: int) -> None:
        self.page.open(self.enterContext(Web(self.node, "--terminal")).url + "#terminal", width=width)
        self.page.find(".connection.live")
        self.page.find(".xterm")

    def test_there_is_none_by_default(self) -> None:
        self.page.open(self.enterContext(Web(self.node)).url + "#terminal")
        self.page.find(".connection.live")
        self.assertEqual(self.page.texts("nav a, .xterm"), ["Cluster", "Processes", "Jobs", "History"])

    def test_a_program_that_is_typed_there_moves(self) -> None:
        self.open_terminal(1360)
        # The server and its shell are outside the network of root's lab.
        command = self.lab.on(1, "sh", "-c", 'echo; echo pid=$$.; while read line; do echo "got $line"; done')
        self.page.press(shlex.join(command), ENTER)
        pid = self.expect(r"pid=(\d+)\.")[1]
        self.node.omctl("migrate", pid, "node2")
        self.page.click("nav a", "Processes")
        self.page.find(f'tr[data-process="{pid}@node1"]', "node2")
        self.page.click("nav a", "Terminal")
        self.page.find("#terminal-frame:not([hidden])")
        self.page.press(MARKUP, "\u00e9", ENTER)
        self.expect(re.escape(f"got {MARKUP}\u00e9"))
        self.assertEqual(self.page.texts("#terminal-frame img"), [])
        self.assertEqual(self.node.omctl("where", pid).stdout, "node2\n")
        self.page.driver.get("about:blank")
        wait_for("the hangup", lambda: not Path(f"/proc/{pid}/exe").exists())

    def test_it_fits_a_phone_and_starts_anew(self) -> None:
        self.open_terminal(360)
        self.page.press("exit", ENTER)
        self.page.click("main button", "Start a new shell")
        self.page.press("echo $(stty size).", ENTER)
        self.assertIn(int(self.expect(r"\d+ (\d+)\.")[1]), range(25, 45))
        self.assert_fits_the_window()


class WithAThousandNodes(WithBrowser):
    def setUp(self) -> None:
        self.homed = self.enterContext(large_cluster(1000))
        self.homed.answers["migrate"] = {}
        self.web = self.enterContext(Web(self.homed))

    def test_every_node_is_on_the_map_and_can_be_found(self) -> None:
        self.page.open(self.web.url)
        self.page.find('[data-total="Nodes up"]', "990 of 1,000")
        self.assertEqual((len(self.page.texts(".cell")), len(self.page.texts(".cell.down"))), (1000, 10))
        self.page.drag(".residents [data-process]", '.cell[data-node="node777"]')
        wait_for("the order", lambda: self.homed.asked("migrate"))
        self.page.find(".card input").send_keys("down")
        self.assertEqual(self.page.texts("td.id"), [str(97 * step) for step in range(1, 11)])
        self.page.click("nav a", "Processes")
        self.page.find('tr[data-process="4711@node1"]').send_keys("m")
        self.page.press("node99", ENTER)
        wait_for("the second order", lambda: len(self.homed.asked("migrate")) == 2)
        self.assertEqual([(each["pid"], each["to"]) for each in self.homed.asked("migrate")],
                         [(4711, "node777"), (4711, "node99")])

    def test_names_are_text_and_all_views_fit_a_phone(self) -> None:
        self.homed.answers["nodes"]["nodes"][1]["name"] = MARKUP
        self.page.open(self.web.url + "#cluster?" + urllib.parse.urlencode({"id": MARKUP}), width=360)
        self.page.find(".node-panel h2", MARKUP)
        for view, sign in (("Cluster", ".cell"), ("Processes", "td.pid"), ("History", ".empty")):
            self.page.click("nav a", view)
            self.page.find(sign)
            self.assertEqual(self.page.texts("main img"), [])
            self.assert_fits_the_window()

    def test_the_theme_follows_the_system_until_it_is_chosen(self) -> None:
        def scheme() -> str:
            return self.page.evaluate("getComputedStyle(document.documentElement).colorScheme")

        for theme in ("light", "dark"):
            self.page.open(self.web.url + "#history", theme=theme)
            self.assertEqual(scheme(), theme)
        self.page.click(".top .icon-button")
        self.page.open(self.web.url + "#history", theme="dark")
        self.assertEqual(scheme(), "light")


if __name__ == "__main__":
    support.main()
