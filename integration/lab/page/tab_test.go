//go:build lab

package page

import (
	"bufio"
	"context"
	"fmt"
	"html"
	"io"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

// waitLimit limits each wait, and is more than twice what any of them needs.
const waitLimit = time.Minute

// A desk is a host without a daemon, beside a swarm of three managers and a worker.
type desk struct {
	*testing.T
	fleet *cluster.Fleet
	host  *lab.Host
	// origin is the beginning of each URL of the page, as the desk reaches it.
	origin string
	// ui is the output of "ctl ui".
	ui *bufio.Scanner
}

// asAnna selects the context of the desk's user.
const asAnna = "export XDG_CONFIG_HOME=/run/desk CTL_CONTEXT=prod; "

func newDesk(t *testing.T) *desk {
	fleet, err := cluster.New(t.Context(), cluster.Config{Ctl: fixture.Ctl(t), Managers: 3, Workers: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(fleet.Logs(2 << 10))
		}
		fleet.Close()
	})
	d := &desk{T: t, fleet: fleet}
	d.host, err = fleet.Lab.Host("desk")
	d.must(err)
	d.must(d.host.Boot(t.Context()))
	m1 := fleet.Members[0].Host
	d.run(m1, "ctl network create -d overlay shop && ctl service create -q --name shop_web --label com.docker.stack.namespace=shop --network shop --replicas 4 "+
		`--stop-grace-period 1s --update-monitor 1s alpine sh -c 'echo "<b>error</b>: timeout"; echo fine; exec sleep 1d'`)
	d.run(m1, "ctl user create anna --role admin -o /run/anna.ctx")
	d.run(d.host, asAnna+"umask 077; cat >/run/anna.ctx <<'END'\n"+d.run(m1, "cat /run/anna.ctx")+"\nEND\nctl context create prod --from /run/anna.ctx")
	return d
}

func (d *desk) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

// run returns the output of a command that must succeed.
func (d *desk) run(h *lab.Host, line string) string {
	d.Helper()
	ctx, stop := context.WithTimeout(d.Context(), waitLimit)
	defer stop()
	r, err := h.Shell(ctx, line)
	if err != nil || r.Code != 0 {
		d.Fatalf("%s: %.200s: exit code %d, %v\n%s%s", h.Name(), line, r.Code, err, r.Stdout, r.Stderr)
	}
	return r.Stdout
}

// spawn starts a command and returns its output. The command ends with its host.
func (d *desk) spawn(h *lab.Host, line string) io.Reader {
	d.Helper()
	r, w, err := os.Pipe()
	d.must(err)
	defer w.Close()
	d.Cleanup(func() { r.Close() })
	_, err = h.Spawn(d.Context(), w, "sh", "-c", line)
	d.must(err)
	return r
}

// startUI runs a line that ends with "ctl ui", and returns what that prints up to its link.
func (d *desk) startUI(h *lab.Host, line string) (printed, link string) {
	d.Helper()
	d.ui = bufio.NewScanner(d.spawn(h, line))
	return d.nextLink()
}

func (d *desk) nextLink() (printed, link string) {
	d.Helper()
	for ; d.ui.Scan(); printed += d.ui.Text() + "\n" {
		if strings.HasPrefix(d.ui.Text(), "http://") {
			return printed, d.ui.Text()
		}
	}
	d.Fatalf("ctl ui has printed no link:\n%s", printed)
	return "", ""
}

const curl = "curl -sS --noproxy '*' -b /run/cookies "

// login opens a link on the desk.
func (d *desk) login(link string) {
	d.origin, _, _ = strings.Cut(link, "/login")
	d.run(d.host, curl+"-f -c /run/cookies --retry 20 --retry-connrefused --retry-delay 1 '"+link+"'")
}

// get returns a page.
func (d *desk) get(path string) string {
	d.Helper()
	return d.run(d.host, curl+"-f '"+d.origin+path+"'")
}

// until waits until a page contains a text.
func (d *desk) until(path, want string) {
	d.Helper()
	d.must(cluster.Until(d.Context(), waitLimit, func(context.Context) error {
		if got := d.get(path); !strings.Contains(got, want) {
			return fmt.Errorf("%s does not contain %q:\n%s", path, want, text(got))
		}
		return nil
	}))
}

// A tab reads the stream of the first page, as the script does.
type tab struct {
	*desk

	mu       sync.Mutex // guards the fields below
	elements map[string]element
	lost     map[string]bool // the nodes that the page may name
	noLeader bool            // the page may say so
	faults   []string
}

type element struct {
	html string
	at   time.Time
}

func (d *desk) openTab() *tab {
	tb := &tab{desk: d, elements: map[string]element{}, lost: map[string]bool{}}
	stream := bufio.NewScanner(d.spawn(d.host, curl+"-N '"+d.origin+"/live/'"))
	stream.Buffer(nil, 1<<20)
	go func() { // it ends when spawn closes the pipe
		event, data := "", ""
		for stream.Scan() {
			switch name, value, _ := strings.Cut(stream.Text(), ": "); name {
			case "event":
				event, data = value, ""
			case "data":
				data += value + "\n"
			case "":
				tb.receive(event, data)
				event = ""
			}
		}
	}()
	return tb
}

var (
	firstID   = regexp.MustCompile(` id="([^"]*)"`)
	tags      = regexp.MustCompile(`<[^>]*>`)
	firstLine = regexp.MustCompile(`(?s)<h1>(.*)</h1>\s*<p>(.*?)</p>`)
	// alarms matches a node that the list of nodes shows as absent.
	alarms = regexp.MustCompile(`<li id="n-(\w+)" class="down"`)
)

// text returns the words of some HTML.
func text(markup string) string {
	return strings.Join(strings.Fields(html.UnescapeString(tags.ReplaceAllString(markup, " "))), " ")
}

func (tb *tab) receive(event, data string) {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	fault := func(what string) { tb.faults = append(tb.faults, time.Now().Format("15:04:05.000 ")+what) }
	if event == "reload" {
		fault("the page was reloaded")
	}
	if event != "patch" {
		return
	}
	id := firstID.FindStringSubmatch(data)[1]
	tb.elements[id] = element{data, time.Now()}
	for _, m := range alarms.FindAllStringSubmatch(data, -1) {
		if !tb.lost[m[1]] {
			fault("false alarm for " + m[1] + "; the head says: " + text(tb.elements["head"].html))
		}
	}
	if id == "stale" && text(data) != "" && !tb.noLeader {
		fault("false alarm: " + text(tb.elements["head"].html))
	}
}

// expect sets what the page may report from now on.
func (tb *tab) expect(noLeader bool, lost ...*cluster.Member) {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	tb.noLeader, tb.lost = noLeader, map[string]bool{}
	for _, m := range lost {
		tb.lost[m.Name()] = true
	}
}

// await waits until the text of an element matches a pattern. It returns the element and the submatches.
func (tb *tab) await(id, pattern string) (e element, match []string) {
	tb.Helper()
	tb.must(cluster.Until(tb.Context(), waitLimit, func(context.Context) error {
		tb.mu.Lock()
		defer tb.mu.Unlock()
		e = tb.elements[id]
		if match = regexp.MustCompile(pattern).FindStringSubmatch(text(e.html)); match == nil {
			return fmt.Errorf("#%s is %q, want %q", id, text(e.html), pattern)
		}
		return nil
	}))
	return e, match
}

// source returns the manager that the page reads from.
func (tb *tab) source() *cluster.Member {
	_, match := tb.await("read", `Read from m(\d)`)
	return tb.fleet.Members[match[1][0]-'1']
}

// calm waits until the swarm and the page are well, and fails if there was a false alarm or a reload.
func (tb *tab) calm() {
	tb.Helper()
	tb.must(tb.fleet.AwaitReady(tb.Context(), waitLimit))
	// If a host returns before its tasks are replaced, they have failed.
	tb.await("head", `^All services are running\. (Nothing is being changed|.* again after .* UTC\.$)`)
	tb.await("facts", `3 of 3 reachable.*4 of 4 ready`)
	tb.expect(false)
	tb.mu.Lock()
	defer tb.mu.Unlock()
	for _, fault := range tb.faults {
		tb.Error(fault)
	}
	tb.faults = nil
}
