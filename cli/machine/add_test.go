package machine

import (
	"maps"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/release"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const manager, worker = modelv1.Role_ROLE_MANAGER, modelv1.Role_ROLE_WORKER

func typed(names ...string) (hosts []*host) {
	for _, name := range names {
		hosts = append(hosts, &host{name: name, address: address{host: name}})
	}
	return hosts
}

func (w *world) add(role modelv1.Role, src *source, names ...string) error {
	defer src.close()
	return (&addition{job: w.job, source: src, hosts: typed(names...), role: role, labels: map[string]string{"zone": "a"}}).add(w.ctx)
}

// wantNothingLeft checks that neither the host b nor the swarm has a trace of it.
func (w *world) wantNothingLeft() {
	w.t.Helper()
	if b := w.hosts["b"]; b.staged != "" || b.program != "" || b.data || b.state != "" || len(w.nodes) != 1 {
		w.t.Errorf("left: the host %+v and %d nodes, after %q", *b, len(w.nodes), w.events)
	}
	for _, t := range w.tokens {
		if t.GetEnd() == 0 {
			w.t.Errorf("a token is still valid after %q", w.events)
		}
	}
}

// newRelease returns the source for an unsigned release that has only a Debian package.
func (w *world) newRelease(version string) *source {
	dir, deb := w.t.TempDir(), "skep_x_"+runtime.GOARCH+".deb"
	w.write(dir+"/VERSION", version)
	w.write(dir+"/"+deb, version)
	w.write(dir+"/SHA256SUMS", sumOf(version)+"  VERSION\n"+sumOf(version)+"  "+deb+"\n")
	return &source{flag: "to", name: dir, trust: release.Trust{Unsigned: true}}
}

func TestAHostJoinsWithATokenOfItsOwn(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		w.must(w.add(manager, w.own(v1), "alias-b"))
		w.wantEvents("b copy, b install, CreateToken, b join, AcceptNode, b unstage")
		if got := w.tokens[0]; got.GetName() != "b" || got.GetUses() != 1 || !got.GetApprove() || got.GetExpiresAt() != int64(10*time.Minute) {
			t.Errorf("got the token %v, want one for b alone", got)
		}
		want := map[string]string{"zone": "a", addressLabel: "root@b:22", aliasLabel: "alias-b"}
		if got := w.nodes[1].GetNode().GetSpec().GetLabels(); !maps.Equal(got, want) || w.out.String() != "alias-b joined the swarm as the manager b.\n" {
			t.Errorf("got the labels %v and the output %q, want %v", got, w.out.String(), want)
		}
		if all := strings.Join(w.lines, "\n") + w.err.String(); strings.Contains(all, "SWMTKN") {
			t.Errorf("the token is in a command line or a message:\n%s", all)
		}
	})
}

func TestEachStepOfAddIsUndoneAfterAnErrorAndAfterAnInterrupt(t *testing.T) {
	for _, role := range []modelv1.Role{worker, manager} {
		for _, event := range []string{"b copy", "b install", "b join", "AcceptNode"} {
			inWorld(t, "m1 b", func(w *world) {
				w.failAt(event)
				wantError(t, w.add(role, w.own(v1), "b"), "it broke; the changes were undone")
				w.wantNothingLeft()
			})
		}
		for _, event := range []string{"b copy", "b install", "CreateToken", "b join", "AcceptNode"} {
			inWorld(t, "m1 b", func(w *world) {
				w.after[event] = func() error { w.interrupt(); return nil }
				wantError(t, w.add(role, w.own(v1), "b"), "interrupted; the changes were undone")
				w.wantNothingLeft()
			})
		}
	}
}

func TestUndoingKeepsWhatAHostHadBefore(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		w.hosts["b"].data = true
		w.failAt("b join")
		wantError(t, w.add(worker, w.own(v1), "b"), "it broke")
		w.wantEvents("b uninstall", "uninstall", "purge")
	})
	inWorld(t, "m1 b", func(w *world) {
		w.hosts["b"].format, w.hosts["b"].program = release.OneFile, v1
		w.failAt("b join")
		wantError(t, w.add(manager, w.own(v2), "b"), "the host keeps Skep")
		w.wantEvents("", "uninstall", "purge")
	})
}

func TestAManagerThatCannotBeDemotedKeepsItsDaemon(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		w.failAt("AcceptNode")
		w.failAt("b demote")
		wantError(t, w.add(manager, w.own(v1), "b"), "b: join: it broke; then undo join: it broke", "the host may keep Skep")
		w.wantEvents("", "leave", "purge")
	})
}

func TestAHostThatIsLostWhileItJoinsIsToldToLeaveBeforeARepeat(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		b := w.hosts["b"]
		w.failAt("AcceptNode")
		w.after["b leave"] = func() error { b.state = "error"; return errConnection }
		wantError(t, w.add(manager, w.own(v1), "b"), "the host has not left", `run "ctl swarm leave --force", and then repeat the command`)
		w.wantEvents("b demote, RemoveNode", "demote", "RemoveNode")
		b.state = inactive
		w.must(w.add(manager, w.own(v1), "b"))
	})
}

func TestOnlyTheKeyThatTheHostShowsIsAccepted(t *testing.T) {
	for name, steal := range map[string]func(w *world){
		"CreateToken": func(w *world) { w.use(w.tokens[0], "b", keyOf("thief")) },
		"b join":      func(w *world) { w.tokens[0].Used[0].Key = keyOf("thief") },
	} {
		inWorld(t, "m1 b", func(w *world) {
			w.after[name] = func() error { steal(w); return nil }
			wantError(t, w.add(manager, w.own(v1), "b"), "its token was used with a key that the host has not shown, from 192.0.2.9")
			w.wantEvents("", "AcceptNode")
			w.wantNothingLeft()
		})
	}
}

func TestNoHostChangesIfOneIsUnfit(t *testing.T) {
	fact := func(key, value string) func(*fakeHost) { return func(h *fakeHost) { h.extra[key] = value } }
	otherArch := map[bool]string{true: "aarch64", false: "x86_64"}[runtime.GOARCH == "amd64"]
	for want, change := range map[string]func(*fakeHost){
		"c: connect: no route":                      func(h *fakeHost) { delete(h.w.hosts, "c") },
		"want Linux on x86_64 or aarch64":           fact("architecture", "riscv64"),
		"does not run systemd":                      fact("systemd", ""),
		`that is not from "ctl install"`:            fact("foreign", "yes"),
		"1MiB are free in /usr/local":               fact("programSpace", "/dev/vda 9999 8975 1024 90% /"),
		"300MiB are free in /var/lib/skep":          fact("stateSpace", "/dev/vda 999999 1 307200 70% /"),
		"whose daemon does not run":                 fact("identity", "yes"),
		"it belongs to another swarm":               fact("info", `{"Swarm":{"LocalNodeState":"active","NodeID":"m1"}}`),
		"it reaches no manager at 192.0.2.1:2377":   func(h *fakeHost) { h.blocked = true },
		"b and c are the same host":                 fact("name", "b"),
		"which this ctl is not, and the version de": fact("architecture", otherArch),
	} {
		inWorld(t, "m1 b c", func(w *world) {
			change(w.hosts["c"])
			wantError(t, w.add(manager, w.own("dev"), "b", "c"), want)
			w.wantEvents("")
		})
	}
}

func TestAHostJoinsAFIPSSwarmInThatMode(t *testing.T) {
	const outside, inside = `{"Swarm":{"LocalNodeState":"inactive"}}`, `{"FIPS":true,"Swarm":{"LocalNodeState":"inactive"}}`
	for name, c := range map[string]struct {
		facts                   map[string]string
		failAt, events, refusal string
	}{
		"an empty host":        {events: "b fips, b install"},
		"its join fails":       {failAt: "b join", events: "b fips, b install, b purge, b unset", refusal: "the changes were undone"},
		"its own settings":     {facts: map[string]string{"settings": "yes"}, events: "b install"},
		"a daemon in the mode": {facts: map[string]string{"settings": "yes", "info": inside}, events: "b install"},
		"a daemon outside it":  {facts: map[string]string{"settings": "yes", "info": outside}, refusal: "the swarm requires FIPS 140-3 mode"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, "m1 b", func(w *world) {
				w.fips, w.hosts["b"].extra = true, c.facts
				w.failAt(c.failAt)
				if err := w.add(worker, w.own(v1), "b"); c.refusal == "" {
					w.must(err)
				} else {
					wantError(t, err, c.refusal)
				}
				w.wantEvents(c.events, "fips", "install", "purge", "unset")
			})
		})
	}
}

func TestAWorkerGetsNoNewerVersionThanTheManagers(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		wantError(t, w.add(worker, w.own(v2), "b"), "v0.2.0, which is newer than the version of the manager m1")
		w.wantEvents("")
	})
}

func TestTheOtherHostsJoinIfOneFails(t *testing.T) {
	inWorld(t, "m1 b c", func(w *world) {
		w.failAt("b install")
		err := w.add(worker, w.own(v1), "b", "c")
		if iostreams.Code(err) != iostreams.ExitPartial || w.out.String() != "c joined the swarm as the worker c.\n" {
			t.Errorf("got %v with the code %d, and the output %q", err, iostreams.Code(err), w.out.String())
		}
	})
}

func TestAMemberGetsAMissingAddressAndKeepsAnother(t *testing.T) {
	inWorld(t, "m1 w1", func(w *world) {
		w.nodes[0].Node.Spec.Labels = nil
		w.must(w.add(worker, w.own(v2), "m1", "alias-w1"))
		w.wantEvents("m1 label")
		if got := labelOf(w.nodes[0], addressLabel); got != "root@m1:22" || !strings.Contains(w.out.String(), "m1 is already in this swarm, as the manager m1.") {
			t.Errorf("got the address %q and the output %q", got, w.out.String())
		}
	})
}

func TestAMemberWithoutContactIsNoSuccess(t *testing.T) {
	inWorld(t, "m1 w1", func(w *world) {
		status := w.hosts["w1"].node.GetNode().GetStatus()
		status.State = modelv1.NodeState_NODE_STATE_DOWN
		wantError(t, w.add(worker, w.own(v1), "w1"), "it has the node w1, which is not ready", "after a restore", "ctl swarm token create --role worker")
		w.later(readyTime/2, "contact", func() { status.State = modelv1.NodeState_NODE_STATE_READY })
		w.must(w.add(manager, w.own(v1), "w1"))
		if got := w.err.String(); !strings.Contains(got, "w1 keeps its role") {
			t.Errorf("got the messages %q, want that the worker stays one", got)
		}
	})
}

func TestASecondAddEndsTheRequestOfAKilledOne(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		b := w.hosts["b"]
		b.format, b.program, b.state = release.OneFile, v1, "pending"
		b.node, _ = w.use(&modelv1.JoinToken{}, "b", keyOf("b"))
		w.must(w.add(worker, w.own(v1), "b"))
		w.wantEvents("RejectNode, b leave, b install, CreateToken, b join, AcceptNode, b unstage")
	})
}

func TestAHostWithThePackageGetsThePackage(t *testing.T) {
	for has, want := range map[string]string{v1: "b copy, b dpkg", v2: "b start"} {
		inWorld(t, "m1 b", func(w *world) {
			w.hosts["b"].format, w.hosts["b"].program = release.Deb, has
			w.must(w.add(manager, w.newRelease(v2), "b"))
			w.wantEvents(want, "copy", "dpkg", "install", "start")
		})
	}
}

func TestAReleaseWithoutASignatureReachesNoHost(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		src := w.newRelease(v2)
		src.trust = release.Trust{}
		if wantError(t, w.add(worker, src, "b"), "it is not signed", "--unsigned"); len(w.lines) > 0 {
			t.Errorf("the host has run %q", w.lines)
		}
	})
}

func TestAddWarnsOfABlockedPortForContainers(t *testing.T) {
	inWorld(t, "m1 firewalled b", func(w *world) {
		w.must(w.add(worker, w.own(v1), "firewalled", "b"))
		if got := w.err.String(); !strings.Contains(got, "warning: firewalled: UDP port 51820 may be blocked") || strings.Contains(got, "warning: b") {
			t.Errorf("got the messages:\n%s", got)
		}
	})
}

func TestAddWarnsOfANetworkThatItCouldNotCheck(t *testing.T) {
	inWorld(t, "m1 busy", func(w *world) {
		w.must(w.add(worker, w.own(v1), "busy"))
		if got := w.err.String(); !strings.Contains(got, "warning: busy: its network was not checked") {
			t.Errorf("got the messages:\n%s", got)
		}
	})
}

func (w *world) newFounding() *founding {
	dir := w.t.TempDir()
	return &founding{job: w.job, source: w.own(v1), host: typed("b")[0], contexts: contextstore.Open(func(string) string { return dir }), context: "b", user: "admin", ttl: time.Hour}
}

func TestInitWithoutAContextLeavesNoSwarm(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		wantError(t, w.newFounding().init(w.ctx), "b: create the user: ", "the changes were undone")
		w.wantEvents("b copy, b install, b init, b label, b user, b leave, b purge, b unstage")
	})
}

func TestInitLeavesAMemberAlone(t *testing.T) {
	inWorld(t, "m1", func(w *world) {
		f := w.newFounding()
		f.host = typed("m1")[0]
		wantError(t, f.init(w.ctx), "it is already in a swarm")
		w.wantEvents("")
	})
}

func TestANodeThatAppearsWithTheDaemonIsKept(t *testing.T) {
	for _, state := range []string{active, "pending"} {
		inWorld(t, "m1 b", func(w *world) {
			w.after["b install"] = func() error { w.hosts["b"].state, w.hosts["b"].member = state, true; return nil }
			wantError(t, w.add(worker, w.own(v1), "b"), "it belongs to another swarm")
			w.wantEvents("", "CreateToken", "join", "leave", "purge")
		})
	}
}
