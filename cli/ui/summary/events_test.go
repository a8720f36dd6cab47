package summary_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
)

func eventsOf(s *uitest.Swarm) (events []state.Event) {
	for _, m := range s.Events {
		events = append(events, state.Event{Event: m.GetEvents()[0], Index: m.GetIndex(), At: m.GetAt()})
	}
	return events
}

// texts returns the entries, the oldest first, with the user of each change by people.
func texts(entries []summary.Entry) (all []string) {
	for _, e := range slices.Backward(entries) {
		if e.Kind == summary.Edit {
			e.Text += fmt.Sprintf(" [%s]", e.User())
		}
		all = append(all, e.Who+" "+e.Text)
	}
	return all
}

func TestAnEventNamesTheChangeAndItsUser(t *testing.T) {
	want := []string{
		"swarm prod got a new join token for workers [anna]", "secret pw rotated to version 2 [anna]", "token rack 7 revoked [anna]",
		"shop_web restarted [anna]", "shop_web changed: variable MODE [anna]", "shop_web rolled back: variable MODE [anna]", "shop_web balanced [anna]",
		"shop_db is being rolled back: 1 of 1 tasks failed", "shop_db.1 failed 5 times on w01 and w02: non-zero exit (1)",
	}
	if got := texts(summary.History(eventsOf(uitest.Crowded())[1:])); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestARollbackFromVersion04IsAChangeOnlyIfItHasAUser(t *testing.T) {
	for by, want := range map[string]string{"user:anna": "web rolled back to version 1 [anna]", "": "web is being rolled back: why"} {
		s := uitest.New(1, 0)
		s.Event(ago(1), "service", "update", "web", "", "revision.new", "1", "image.new", "web:1", "updatestate.new", "rollback started").By = by
		s.Event(ago(1), "service", "rollback-started", "web", "why").By = by
		s.Events[1].Index = s.Events[0].GetIndex()
		if got := texts(summary.History(eventsOf(s))); !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, want only %q", got, want)
		}
	}
}

func TestANodeHasOnlyItsOwnFailures(t *testing.T) {
	for node, want := range map[string]string{"w01": "failed 2 times on w01:", "w02": "failed 3 times on w02:"} {
		if got := texts(summary.NodeHistory(eventsOf(uitest.Crowded()), node)); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%s: got %q, want one entry with %q", node, got, want)
		}
	}
}

func TestAnEventOfAVolumeIsASentence(t *testing.T) {
	s := uitest.New(1, 0)
	s.Event(ago(2), "volume", "pin", "data", "", "node", "w01")
	s.Event(ago(1), "volume", "unpin", "data", "").By = "user:anna"
	want := []string{"volume data was pinned to w01", "volume data was unpinned [anna]"}
	if got := texts(summary.History(eventsOf(s))); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
