//go:build lab

package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-project/skep/cli/ui/access"
	"github.com/skep-project/skep/cli/ui/server"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/cli/ui/view"
	"github.com/skep-project/skep/internal/taskstate"
)

func TestBehaviour(t *testing.T) { run(t, "behaviour.mjs") }

func TestAccessibility(t *testing.T) { run(t, "axe.mjs") }

func TestScreens(t *testing.T) { run(t, "screens.mjs") }

// edits are the changes that a script can ask for.
var edits = map[string]func(*uitest.Swarm){
	"task-runs":         func(s *uitest.Swarm) { s.Replace("shop_web", 10, "w06", taskstate.Running, uitest.Ago(0)) },
	"node-joins":        joins("a1"),
	"second-node-joins": joins("a2"),
	"third-node-joins":  joins("a3"),
	"all-silent":        silence(time.Minute),
	"none-silent":       silence(0),
	"quorum-ends":       func(s *uitest.Swarm) { s.Managers[1].Silence, s.Managers[2].Off = 2*time.Second, true },
	"quorum-returns":    func(s *uitest.Swarm) { s.Managers[1].Silence, s.Managers[2].Off = 0, false },
	"service-changes":   func(s *uitest.Swarm) { s.Event(uitest.Ago(0), "service", "update", "shop_api", "") },
	"team-shrinks":      func(s *uitest.Swarm) { *s.Teams[0].Use.MemoryBytes /= 2 },
	"1000-lines": func(s *uitest.Swarm) {
		for range 1000 {
			s.Log(s.Task("shop_api", 1), uitest.Ago(0)+int64(len(s.Lines)), fmt.Sprint("<b>line</b> ", len(s.Lines)))
		}
	},
}

func joins(node string) func(*uitest.Swarm) {
	return func(s *uitest.Swarm) {
		s.AddNode(node)
		s.Event(uitest.Ago(0), "node", "create", node, "")
	}
}

// silence sets for how long each manager has had no contact with the quorum.
func silence(d time.Duration) func(*uitest.Swarm) {
	return func(s *uitest.Swarm) {
		for _, m := range s.Managers {
			m.Silence = d
		}
	}
}

// run serves each swarm and runs a script. The script gets the URL of a server with links, edits and changes.
func run(t *testing.T, script string) {
	t.Parallel()
	control := http.NewServeMux()
	for name, build := range uitest.States {
		swarm := build()
		newLink := serve(t, swarm)
		control.HandleFunc("/"+name+"/link", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, newLink()) })
		control.HandleFunc("/"+name+"/edit/{edit}", func(_ http.ResponseWriter, r *http.Request) { swarm.Edit(edits[r.PathValue("edit")]) })
		control.HandleFunc("/"+name+"/changes", func(w http.ResponseWriter, _ *http.Request) {
			swarm.Edit(func(s *uitest.Swarm) {
				for _, change := range s.Changes {
					fmt.Fprintln(w, protojson.MarshalOptions{}.Format(change))
				}
			})
		})
	}
	control.HandleFunc("/cookies", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "cookies: ", r.Header.Get("Cookie")) })
	srv := httptest.NewServer(control)
	defer srv.Close()
	cmd := exec.CommandContext(t.Context(), "node", script)
	cmd.Env = append(os.Environ(), "CONTROL="+srv.URL)
	out, err := cmd.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Errorf("node %s: %v", script, err)
	}
}

// serve serves the page of a swarm until the test ends, and returns a source of links.
func serve(t *testing.T, swarm *uitest.Swarm) (newLink func() string) {
	l, err := access.Listen(t.Context(), access.RandomAddress(), os.Geteuid())
	if err != nil {
		t.Fatal(err)
	}
	watcher := state.NewWatcher(swarm.List)
	pages := server.New(server.Config{
		Watcher: watcher, Control: swarm.Managers[len(swarm.Managers)/2], Viewer: view.Viewer{Name: "ops", Role: swarm.Role(), Grants: swarm.Grants},
	})
	gate := access.NewGate(pages, l.AddrPort().Port(), func(string) {})
	srv := &http.Server{Handler: gate}
	var running sync.WaitGroup
	running.Go(func() { watcher.Run(t.Context()) })
	running.Go(func() { srv.Serve(l) })
	t.Cleanup(func() { srv.Close(); running.Wait() })
	return func() string { return "http://" + l.AddrPort().String() + gate.NewLink() }
}
