"""The console while nodes are down."""

from harness import wait_for
from monitoring.test_console import ConsoleCase
from selenium.webdriver.support.select import Select


class Outages(ConsoleCase):
    def test_a_node_without_a_majority_is_written_at_the_chosen_level(self):
        node, *others = self.cluster(3)
        for key in ("edited", "deleted"):
            node.put(key, "old", "level=all&ttl=3600&timeout_ms=30000")
        for other in others:
            other.kill()

        def reachable():
            return [it["name"] for it in node.get("/v1/cluster").json["members"] if it["reachable"]]

        def stored(key):
            return node.get(f"/v1/kv/default/{key}?siblings=true&level=one").json

        wait_for("the failures to be detected", lambda: reachable() == ["n1"])
        self.open_key("edited", node=node)
        self.see(".notice", 'The level "available" needs no majority.')
        self.expect_refusals(503)
        Select(self.find("#level")).select_by_visible_text("available")
        self.see("pre", "old")
        self.see("#degraded", "without a majority")
        self.shoot("available")
        self.submit("#edit", "new", outcome="saved")
        self.assertEqual(stored("edited")["values"], ["new"])
        self.assertIn("expires_ms", stored("edited"))
        node.put("edited", "newer", "level=one")
        self.refuse("#edit", "lost")

        self.open_key("deleted", node=node)
        self.submit("#delete", outcome="The key is deleted")
        self.open("keys", node)
        self.see("#keys a", "edited")
        self.assertEqual(self.texts("#keys a"), ["edited"])
        self.find("#create").click()
        self.fill("created", "first")
        self.find("#confirm").click()
        self.see("pre", "first")
        Select(self.find("#level")).select_by_visible_text("one")
        self.submit("#edit", "second", outcome="saved")
        found = [stored(key)["values"] for key in ("edited", "deleted", "created")]
        self.assertEqual(found, [["newer"], [], ["second"]])

    def test_it_describes_a_primary_secondary_cluster_with_a_stopped_member(self):
        nodes = self.cluster(3, "--mode", "primary-secondary")
        primary = wait_for("a primary", lambda: nodes[0].get("/v1/cluster").json["primary"])
        shown, stopped = (node for node in nodes if node.name != primary)
        self.open(node=shown)
        self.see(".banner", f"primary-secondary \u00b7 primary {primary}")
        self.assertNotIn("replication factor", self.texts("main")[0])
        self.assertEqual(self.texts("#nodes td:nth-child(2) .badge"), ["up"] * 3)
        stopped.stop()
        self.see("#nodes .badge.bad", "stopped")
        self.shoot("primary-secondary")
        self.assertNotIn("left", self.texts("#nodes")[0])
