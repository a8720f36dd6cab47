package machine

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
)

// setID gives the node of a host an id that begins with some digits.
func (w *world) setID(name, digits string) {
	w.hosts[name].node.Node.Id = id.MustParse(digits + strings.Repeat("0", id.Digits-len(digits))).Bytes()
}

func TestARepeatedRemovalTakesNoNodeWhoseIDBeginsWithTheName(t *testing.T) {
	inWorld(t, "m1 m2 d", func(w *world) {
		w.setID("m2", "d0vibhk")
		w.must(w.add(worker, w.own(v1), "d"))
		w.must(w.remove(w.ctx, []string{"d"}, true))
		w.events = nil
		wantError(t, w.remove(w.ctx, []string{"d"}, true), "node d not found", "at least 12 characters of its id")
		wantError(t, w.restart(w.ctx, []string{"d"}, true), "node d not found")
		wantError(t, w.upgrade(w.own(v2), "d"), "node d not found")
		_, err := w.findAddress(w.ctx, "d")
		wantError(t, err, "node d not found")
		w.wantEvents("")
	})
}

func TestANodeIsFoundByItsNameItsAddressOrTwelveCharactersOfItsID(t *testing.T) {
	inWorld(t, "m1 w1 w2 w3 w4", func(w *world) {
		w.setID("w1", "db34567890123")
		w.setID("w3", "3")
		w.nodes[2].Node.Spec.Name, w.nodes[2].Node.Spec.Labels[addressLabel] = "named", "root@db:22"
		w.nodes[3].Node.Description.Hostname, w.nodes[4].Node.Description.Hostname = "clone", "clone"
		w.nodes[4].Node.Spec.Name = idOf(w.nodes[1])
		for ref, want := range map[string]string{
			"w1": "w1", "self": "m1", "named": "w2", "db": "w2", "anna@db:22": "w2", "db3456789012": "w1", idOf(w.nodes[1]): "w1",
		} {
			if got, err := findNode(ref, w.nodes); err != nil || hostnameOf(got) != want {
				t.Errorf("%s: got %q, %v; want %s", ref, hostnameOf(got), err, want)
			}
		}
		for ref, want := range map[string]string{"db345678901": "not found", "db:23": "not found", "": "not found", "clone": idOf(w.nodes[3])} {
			_, err := findNode(ref, w.nodes)
			wantError(t, err, want)
		}
	})
}

func TestASecondNodeWithTheSameNameGetsAWarningAndIsCalledByItsID(t *testing.T) {
	inWorld(t, "m1 w1 b c", func(w *world) {
		w.hosts["b"].name = "w1"
		w.must(w.add(worker, w.own(v1), "b", "c"))
		first, second := idOf(w.hosts["w1"].node), idOf(w.hosts["b"].node)
		got := w.err.String()
		if !strings.Contains(got, "b: the node "+first+" has the same name") || !strings.Contains(got, "ctl machine restart "+second) || strings.Count(got, "warning") != 1 {
			t.Errorf("got the messages:\n%s", got)
		}
		w.out.Reset()
		w.must(w.restart(w.ctx, []string{"b", "c"}, false))
		if got, want := w.out.String(), second+" is restarted.\nc is restarted.\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
