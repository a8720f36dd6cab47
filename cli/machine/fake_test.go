package machine

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/release"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Versions of the fake programs. A program is a file that contains its version.
const v1, v2, v3 = "v0.1.0", "v0.2.0", "v0.3.0"

// A world is a swarm with its hosts, behind a fake ssh and a fake API. integration/lab/machine runs the real scripts.
type world struct {
	controlv1.ControlClient
	*job
	t         *testing.T
	ctx       context.Context //nolint:containedctx // of the command under test
	interrupt func()
	out, err  bytes.Buffer

	mu       sync.Mutex // guards the fields below, and those of the hosts
	hosts    map[string]*fakeHost
	nodes    []*node
	tokens   []*modelv1.JoinToken
	services []*controlv1.ServiceView
	tasks    []*controlv1.TaskView
	pinned   []string
	// networkChecks counts the checks of the node with the name firewalled.
	networkChecks int
	// copies are volumes of each node, with whether a pin on another node has their name.
	copies map[string]bool
	// silent is true if no node answers the request for its volumes.
	silent   bool
	level    uint32
	fips     bool
	networks *modelv1.NetworkSettings
	// events has what has changed a host or the swarm, such as "b install" and "AcceptNode".
	events []string
	// after runs once after an event, and returns its error.
	after map[string]func() error
	// drainedWith is the deadline of the last drain, and stranded are the warnings of each one.
	drainedWith time.Duration
	stranded    []string
	// lines has every command line that a host has got.
	lines []string
}

// inWorld runs a test in virtual time. Names that begin with m are managers, of which the first one leads, and those with w are
// workers. The others are empty hosts.
func inWorld(t *testing.T, names string, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, hosts: map[string]*fakeHost{}, after: map[string]func() error{}, level: 3}
		w.ctx, w.interrupt = context.WithCancel(t.Context())
		defer w.interrupt()
		w.job = &job{s: iostreams.Streams{Out: &w.out, Err: &w.err}.WithDefaults(), api: w, ssh: fakeSSH{w}, limit: time.Minute, parallel: defaultParallel}
		for name := range strings.FieldsSeq(names) {
			h := &fakeHost{w: w, name: name, extra: map[string]string{}}
			if w.hosts[name] = h; name[0] == 'm' || name[0] == 'w' {
				h.format, h.program, h.state = release.OneFile, v1, active
				h.node = w.newNode(name, map[string]string{addressLabel: "root@" + name + ":22"})
				w.admit(h.node, map[byte]modelv1.Role{'m': modelv1.Role_ROLE_MANAGER, 'w': modelv1.Role_ROLE_WORKER}[name[0]])
				h.start()
			}
		}
		test(w)
	})
}

// event records a change. The caller holds the lock.
func (w *world) event(name string) error {
	w.events = append(w.events, name)
	after := w.after[name]
	if delete(w.after, name); after == nil {
		return nil
	}
	return after()
}

func (w *world) failAt(event string) { w.after[event] = func() error { return errors.New("it broke") } }

// later changes the world after some virtual time.
func (w *world) later(d time.Duration, name string, change func()) {
	time.AfterFunc(d, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		change()
		w.event(name)
	})
}

// wantEvents compares the events that end with one of some words.
func (w *world) wantEvents(want string, words ...string) {
	w.t.Helper()
	got := slices.DeleteFunc(slices.Clone(w.events), func(e string) bool {
		return len(words) > 0 && !slices.ContainsFunc(words, func(word string) bool { return strings.HasSuffix(e, word) })
	})
	if strings.Join(got, ", ") != want {
		w.t.Errorf("got the events %q, want %q", strings.Join(got, ", "), want)
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatalf("%v; events: %q", err, w.events)
	}
}

func (w *world) write(path, text string) string {
	w.must(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// own returns the source that is a one file of a version.
func (w *world) own(version string) *source {
	return &source{flag: "to", version: version, self: w.write(filepath.Join(w.t.TempDir(), "ctl"), version)}
}

func sumOf(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// fakeSSH resolves the name alias-HOST to HOST.
type fakeSSH struct{ w *world }

func (fakeSSH) resolve(_ context.Context, a address) (address, error) {
	return address{"root", strings.TrimPrefix(a.host, "alias-"), 22}, nil
}

func (f fakeSSH) connect(_ context.Context, a address) (shell, error) {
	name := strings.TrimPrefix(a.host, "alias-")
	if a == (address{}) {
		name = "m1"
	}
	if h := f.w.hosts[name]; h != nil {
		h.reachedAt = a
		return h, nil
	}
	return nil, errors.New("no route")
}

type fakeHost struct {
	w         *world
	name      string
	reachedAt address
	extra     map[string]string // replaces facts
	report    string            // the output of "ctl host check"

	format                    release.Format
	staged, program, previous string
	data, blocked             bool
	// member is true if a pending daemon waits for a manager, and not for approval.
	member bool
	// broken is a version whose daemon does not start.
	broken string
	// state is that of the daemon; empty while none runs.
	state string
	node  *node
}

func (*fakeHost) close() {}

// scriptNames has a part of each script with its name. The first match counts.
var scriptNames = [][2]string{
	{"uname -s", "inspect"}, {"host check", "check"}, {"/dev/tcp", "port"}, {"info --timeout", "info"}, {"version --timeout", "version"}, {"sha256sum", "copy"}, {"rm -rf", "unstage"},
	{"uninstall --purge", "purge"}, {"uninstall", "uninstall"}, {"dpkg --remove", "uninstall"}, {"dpkg --purge", "purge"}, {"--previous", "back"}, {"ctl install", "install"}, {"dpkg --force-confold -i", "dpkg"},
	{"swarm join", "join"}, {"swarm leave", "leave"}, {"swarm init", "init"}, {"node update", "label"}, {"user create", "user"},
	{"--fips", "fips"}, {"rm -f /etc/default/skep", "unset"}, {"MainPID", "start"}, {"systemctl restart", "restart"}, {"systemctl reboot", "reboot"},
}

func (h *fakeHost) run(ctx context.Context, script string, input io.Reader) (string, error) {
	at := slices.IndexFunc(scriptNames, func(n [2]string) bool { return strings.Contains(script, n[0]) })
	if at < 0 || ctx.Err() != nil {
		return "", errors.Join(ctx.Err(), fmt.Errorf("not run: %s", script))
	}
	var in []byte
	if input != nil {
		in, _ = io.ReadAll(input)
	}
	h.w.mu.Lock()
	h.w.lines = append(h.w.lines, script)
	name := scriptNames[at][1]
	out, err := h.read(name)
	if errors.Is(err, errors.ErrUnsupported) {
		out, err = h.change(name, string(in))
		err = errors.Join(err, h.w.event(h.name+" "+name))
	}
	h.w.mu.Unlock()
	if name == "join" && err == nil {
		return "", h.awaitAcceptance(ctx)
	}
	return out, err
}

func buildOf(version string) string {
	if version == "" {
		return ""
	}
	return fmt.Sprintf(`{"Version":%q,"FeatureLevel":%d}`, version, map[string]int{v1: 3, v2: 4, v3: 4}[version])
}

func (h *fakeHost) info() string {
	if h.state == "" {
		return ""
	}
	info := daemonInfo{Name: h.name}
	info.Swarm.LocalNodeState, info.Swarm.NodeID = h.state, idOf(h.node)
	if h.state == "pending" && !h.member {
		info.Swarm.PendingFingerprint = fingerprint(keyOf(h.name))
	}
	text, _ := json.Marshal(info)
	return string(text)
}

// read runs the scripts that change nothing.
func (h *fakeHost) read(name string) (out string, err error) {
	switch name {
	case "inspect":
		yes := map[bool]string{true: "yes"}
		facts := map[string]string{
			"system": "Linux", "architecture": runtime.GOARCH, "name": h.name, "systemd": "yes", "data": yes[h.data], "identity": yes[h.node != nil],
			"format": string(h.format), "build": buildOf(h.program), "previous": buildOf(h.previous), "info": h.info(),
		}
		if h.format == release.OneFile {
			facts["sum"] = sumOf(h.program) + " -"
		}
		maps.Copy(facts, h.extra)
		for key, value := range facts {
			out += key + "=" + value + "\n"
		}
		return out, nil
	case "check":
		return h.report, nil
	case "port":
		return map[bool]string{true: "blocked\n"}[h.blocked], nil
	case "version":
		return buildOf(h.staged), nil
	case "info":
		if h.state == "" {
			return "", errors.New("no daemon answers")
		}
		return h.info(), nil
	}
	return "", errors.ErrUnsupported
}

func (h *fakeHost) change(name, input string) (string, error) {
	switch name {
	case "copy":
		h.staged = strings.TrimPrefix(strings.TrimPrefix(input, magicNumbers[release.OneFile]), magicNumbers[release.Deb])
		return sumOf(input) + "  -\n", nil
	case "unstage":
		h.staged = ""
	case "install", "dpkg":
		if h.staged != "" {
			h.previous, h.program = h.program, h.staged
		}
		h.data, h.format = true, map[string]release.Format{"install": release.OneFile, "dpkg": release.Deb}[name]
		return "", h.start()
	case "back":
		h.program, h.previous = h.previous, ""
		return "", h.start()
	case "start", "restart":
		return "", h.start()
	case "reboot":
		h.w.later(20*time.Second, h.name+" booted", func() { h.node.Node.Status.Boot = []byte("next"); h.start() })
		return "", errConnection
	case "uninstall", "purge":
		h.format, h.program, h.state, h.data = "", "", "", h.data && name != "purge"
	case "join":
		return "", h.join(input)
	case "init":
		h.state = active
	case "leave":
		h.state, h.node = inactive, nil
	case "user":
		return "no context", nil
	}
	return "", nil
}

// start starts the daemon of the installed program.
func (h *fakeHost) start() error {
	works := h.program != h.broken
	h.state = map[bool]string{true: inactive}[works]
	if h.node != nil {
		status, manager := h.node.Node.Status, h.node.GetManager()
		status.State = modelv1.NodeState_NODE_STATE_UNKNOWN
		if works {
			h.state, h.node.Node.Description.Version = active, h.program
			status.State, status.Session = modelv1.NodeState_NODE_STATE_READY, status.Session+1
		}
		if manager != nil {
			manager.Reachability = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
			if works {
				manager.Reachability = controlv1.ManagerStatus_REACHABILITY_REACHABLE
			}
		}
	}
	if !works {
		return errors.New("the daemon does not start")
	}
	return nil
}

func (h *fakeHost) join(token string) (err error) {
	if h.node, err = h.w.enroll(token, h.name, keyOf(h.name)); err == nil {
		h.state = "pending"
	}
	return err
}

func (h *fakeHost) awaitAcceptance(ctx context.Context) error {
	for wait.Sleep(ctx, time.Second) {
		h.w.mu.Lock()
		accepted := h.node.GetNode().GetMembership() == modelv1.Membership_MEMBERSHIP_ACCEPTED
		if accepted {
			h.start()
		}
		h.w.mu.Unlock()
		if accepted {
			return nil
		}
	}
	return ctx.Err()
}

func keyOf(name string) []byte {
	key := sha256.Sum256([]byte(name))
	return key[:]
}
