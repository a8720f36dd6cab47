package machine

import (
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const reportWithProblems = `{"Checks":[{"Name":"runtime","Status":"works"},{"Name":"networks","Status":"broken","Reason":"no VXLAN\u001b","Command":"modprobe vxlan"},` +
	`{"Name":"data-port","Status":"limited","Without":"the port","Reason":"it is taken"}]}`

const (
	networksWarning = "ctl: warning: b: host check networks: does not work: no VXLAN?; to fix it, run on the host: modprobe vxlan\n"
	portWarning     = "ctl: warning: b: host check data-port: works without the port: it is taken\n"
)

var unencrypted = &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}

func (w *world) wantWarnings(want string) {
	w.t.Helper()
	var got string
	for line := range strings.Lines(w.err.String()) {
		if strings.HasPrefix(line, "ctl: warning: ") {
			got += line
		}
	}
	if got != want {
		w.t.Errorf("got the warnings %q, want %q", got, want)
	}
}

func TestAddAcceptsAHostAndPrintsTheProblemsThatMatterInItsSwarm(t *testing.T) {
	for _, tt := range []struct {
		report, want string
		networks     *modelv1.NetworkSettings
	}{
		{reportWithProblems, networksWarning + portWarning, nil},
		{`{"Checks":[{"Name":"encryption","Status":"broken"}]}`, "", unencrypted},
		{reportWithProblems + "\nexit code 1\n", networksWarning + portWarning, nil},
		{"", "", nil}, // an older ctl
		{"exit code 2\n", "ctl: warning: b: host check command: not checked: it has not printed a report: exit code 2\n", nil},
	} {
		inWorld(t, "m1 b", func(w *world) {
			w.hosts["b"].report, w.networks = tt.report, tt.networks
			w.must(w.add(worker, w.own(v1), "b"))
			w.wantWarnings(tt.want)
		})
	}
}

func TestAddChecksAHostForItsRoleAndThePortOfItsSwarm(t *testing.T) {
	for _, tt := range []struct {
		role     modelv1.Role
		networks *modelv1.NetworkSettings
		want     string
	}{
		{worker, unencrypted, "--worker=true --data-path-port 4789 "},
		{modelv1.Role_ROLE_MANAGER, &modelv1.NetworkSettings{DataPathPort: 4000}, "--worker=false --data-path-port 4000 "},
	} {
		inWorld(t, "m1 b", func(w *world) {
			w.networks = tt.networks
			w.must(w.add(tt.role, w.own(v1), "b"))
			if scripts := strings.Join(w.lines, "\n"); !strings.Contains(scripts, "host check --format json "+tt.want) {
				t.Errorf("got the scripts\n%s\nwant a check with %s", scripts, tt.want)
			}
		})
	}
}

func TestTheProblemsOfAHostAlsoAppearIfALaterStepFails(t *testing.T) {
	for _, run := range []func(*world) error{
		func(w *world) error { return w.add(worker, w.own(v1), "b") },
		func(w *world) error { return w.newFounding().init(w.ctx) },
	} {
		inWorld(t, "m1 b", func(w *world) {
			w.hosts["b"].report = reportWithProblems
			w.failAt("b join")
			wantError(t, run(w), "the changes were undone")
			w.wantWarnings(networksWarning + portWarning)
		})
	}
}

func TestEachCommandUsesOptOnAHostWithAReadOnlyUsr(t *testing.T) {
	inWorld(t, "m1 w1 b", func(w *world) {
		for _, h := range w.hosts {
			h.extra["prefix"] = "/opt"
		}
		w.must(w.add(worker, w.own(v1), "b"))
		w.must(w.upgrade(w.own(v2)))
		for _, script := range w.lines {
			if script != inspectScript && strings.Contains(script, "/usr/local") {
				t.Errorf("got the script %q, want only paths below /opt", script)
			}
		}
	})
}
