package server

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/taskstate"
)

// patched returns the ids of the elements in a stream.
func patched(stream string) (ids []string) {
	for _, m := range regexp.MustCompile(`event: patch\ndata: <\w+ id="([^"]*)"`).FindAllStringSubmatch(stream, -1) {
		ids = append(ids, m[1])
	}
	return ids
}

func TestAnIdlePageGetsOnlySignsOfLife(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		tb := s.follow(s.get("/"))
		tb.read(time.Second)
		if got, want := tb.read(17*time.Second), strings.Repeat("event: alive\ndata: \n\n", 3); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestOnlyTheElementsThatHaveChangedAreSent(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		tb := s.follow(s.get("/nodes"))
		tb.read(time.Second)
		s.swarm.Edit(func(s *uitest.Swarm) { s.Node("w06").Node.Status.ClockAhead = int64(time.Minute) })
		if got, want := patched(tb.read(2*time.Second)), []string{"head", "n-w06"}; !slices.Equal(got, want) {
			t.Errorf("after a change of a node: got %q, want %q", got, want)
		}
		s.swarm.Edit(func(s *uitest.Swarm) { s.AddNode("w10") })
		if got, want := patched(tb.read(2*time.Second)), []string{"views", "head", "machines"}; !slices.Equal(got, want) {
			t.Errorf("after a new node: got %q, want %q", got, want)
		}
	})
}

func TestAPageReloadsWhenItsServiceComesOrGoes(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		missing, shown := s.get("/services/new"), s.follow(s.get("/services/edge_proxy"))
		waiting := s.follow(missing)
		if got := waiting.read(time.Second) + shown.read(0); strings.Contains(got, "event: reload") {
			t.Fatalf("a page reloads without a change:\n%s", got)
		}
		s.swarm.Edit(func(s *uitest.Swarm) {
			s.AddService("new", "1", 1)
			s.Services = s.Services[1:]
			s.Event(uitest.Ago(0), "swarm", "update", "", "")
		})
		for i, got := range []string{waiting.read(time.Second), shown.read(0), s.follow(missing).read(time.Second)} {
			if !strings.Contains(got, "event: reload") {
				t.Errorf("stream %d does not reload its page:\n%s", i, got)
			}
		}
	})
}

func TestEachLogLineIsShownOnce(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		at := uitest.Ago(0)
		write := func(text string) {
			at++
			s.swarm.Edit(func(s *uitest.Swarm) { s.Log(s.Task("shop_web", 1), at, "line:"+text) })
		}
		write("before-the-page")
		page := s.get("/logs?in=shop_web")
		write("before-the-stream")
		tb := s.follow(page)
		shown := page + tb.read(time.Second)
		tb.close()
		write("while-hidden")
		tb = s.follow(page)
		shown += tb.read(time.Second)
		s.swarm.Edit(func(s *uitest.Swarm) { s.Managers[0].Off = true })
		write("without-power")
		shown += tb.read(5 * time.Second)
		got := regexp.MustCompile(`line:[\w-]+`).FindAllString(shown, -1)
		if want := []string{"line:before-the-page", "line:before-the-stream", "line:while-hidden", "line:without-power"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		tb.close()
		time.Sleep(readerLife + time.Second)
		if got := s.follow(page).read(time.Second); !strings.HasPrefix(got, "event: reload") {
			t.Errorf("a tab that was hidden for long gets %q, want a reload", got)
		}
	})
}

func TestTenTabsCauseTheCallsOfOne(t *testing.T) {
	calls := func(tabs int) (n int) {
		serve(t, uitest.Healthy, func(s *site) {
			// At the start, the lists are read a second time if the first events come before them. The pause ends between two calls.
			time.Sleep(10 * time.Millisecond)
			s.swarm.Edit(func(s *uitest.Swarm) { clear(s.Calls) })
			for range tabs {
				s.follow(s.get("/"))
			}
			for range 20 {
				s.swarm.Edit(func(s *uitest.Swarm) { s.Replace("shop_web", 1, "w01", taskstate.Running, uitest.Ago(0)) })
				time.Sleep(1001 * time.Millisecond)
			}
			s.swarm.Edit(func(s *uitest.Swarm) {
				for _, count := range s.Calls {
					n += count
				}
			})
		})
		return n
	}
	if one, ten := calls(1), calls(10); ten != one {
		t.Errorf("got %d calls for ten tabs and %d for one", ten, one)
	}
}

func TestAStreamReloadsAPageWithAnotherLayout(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		page := strings.Replace(s.get("/nodes"), "layout=nodes", "layout=empty", 1)
		s.wantTexts("the stream", s.follow(page).read(time.Second), "event: reload")
	})
}

func TestTheHeadOfASearchFollowsNewLines(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		page := s.get("/logs?q=needle")
		tb := s.follow(page)
		s.wantTexts("the page", page, "No line matches.")
		s.swarm.Edit(func(s *uitest.Swarm) { s.Log(s.Task("shop_web", 1), uitest.Ago(0), "a needle") })
		s.wantTexts("the stream", tb.read(2*time.Second), "The only match comes from shop_web.")
		tb.close()
		s.wantTexts("the next stream", s.follow(page).read(time.Second), "The only match comes from shop_web.")
	})
}
