//go:build lab

package page

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// rounds is the number of power cuts, and of changes of the leader, in the long tests.
const rounds = 20

// promise is the time within which the page reports a loss. Only the long tests have the machine to themselves, so
// only they check it.
const promise = 4 * time.Second

func openPage(t *testing.T) *tab {
	d := newDesk(t)
	_, link := d.startUI(d.host, asAnna+"ctl ui")
	d.login(link)
	tb := d.openTab()
	tb.calm()
	return tb
}

// cut cuts the power of a host, and waits until the head of the page matches a pattern.
func (tb *tab) cut(m *cluster.Member, pattern string) {
	tb.Helper()
	began := time.Now()
	tb.must(m.PowerOff())
	head, _ := tb.await("head", pattern)
	took := head.at.Sub(began).Round(10 * time.Millisecond)
	tb.Logf("%v after the power cut of %s: %s", took, m.Name(), text(head.html))
	if took > promise && testenv.IsLong() {
		tb.Errorf("the page has reported the power cut of %s after %v, want at most %v", m.Name(), took, promise)
	}
}

// cutSource cuts the power of the manager that the page reads from, and waits until its tasks are replaced.
func (tb *tab) cutSource() *cluster.Member {
	m := tb.source()
	tb.expect(false, m)
	tb.cut(m, "^"+m.Name()+" (does not answer|is down)")
	tb.await("head", "^"+m.Name()+` is down\. (Its task runs|All its \d+ tasks run|No task has)`)
	return m
}

// sameAsExplain checks that "ctl explain" prints the first two lines of the tab.
func (tb *tab) sameAsExplain() {
	tb.Helper()
	got := tb.run(tb.host, asAnna+"ctl explain")
	head, _ := tb.await("head", "")
	lines := firstLine.FindStringSubmatch(head.html)
	if want := text(lines[1]) + "\n" + text(lines[2]) + "\n"; got != want {
		tb.Errorf("ctl explain prints\n%sand the page shows\n%s", got, want)
	}
}

func TestThePageShowsTheLossOfItsManagerAndThenOfTheQuorum(t *testing.T) {
	tb := openPage(t)
	tb.sameAsExplain()
	tb.until("/logs?in=shop&q=TIMEOUT", "All 4 matches come from shop_web.")
	tb.until("/services/shop_web", "&lt;b&gt;error&lt;/b&gt;: timeout")
	tb.until("/", " % of the memory") // the nodes have reported usage
	tb.until("/network?from=shop_web&to=shop_web", "Yes. Its node")
	tb.until("/nodes/w1", "Links to other nodes")
	tb.submitTwice("/services/shop_web/scale", "5")
	tb.until("/events", "<b>shop_web</b> scaled from 4 to 5 <small>by anna</small>")
	tb.until("/services/shop_web", "All 5 tasks run")

	first := tb.cutSource()
	tb.await("incident", `Tasks that ran on `+first.Name()+`.* down at \d+ s .*shop_web\.\d .* runs after \d+\.\d s`)
	tb.sameAsExplain()

	second := tb.source()
	tb.expect(true, first, second)
	tb.cut(second, `^The swarm has no leader\.`)
	tb.await("stale", "What follows is the last state that m")
	tb.until("/", `id="s-shop_web"`)
	tb.sameAsExplain()

	tb.expect(true, tb.fleet.Members...) // no agent has had a session without a leader
	tb.must(first.Start(t.Context()))
	tb.must(second.Start(t.Context()))
	tb.calm()
}

// submitTwice sends the form of an action as a double click does, with a number if one is typed. Both requests must succeed.
func (d *desk) submitTwice(path, typed string) {
	d.Helper()
	fields := regexp.MustCompile(`(?s)name="request" value="(\w+)".*name="version" value="(\d+)".*name="number" value="(\d+)"`).FindStringSubmatch(d.get(path))
	for range 2 {
		line := fmt.Sprintf("%s -w '%%{http_code}' -d 'request=%s&version=%s&number=%s' '%s%s'", curl, fields[1], fields[2], cmp.Or(typed, fields[3]), d.origin, path)
		if got := d.run(d.host, line); got != "303" {
			d.Fatalf("POST %s: %s", path, text(got))
		}
	}
}

func TestThePageChangesServicesAndNodes(t *testing.T) {
	testenv.Long(t)
	tb := openPage(t)
	tb.run(tb.host, asAnna+"ctl service update -q --update-parallelism 0 --env-add RELEASE=2 shop_web")
	tb.until("/events", "finished its update")
	tb.until("/services/shop_web", "<p>All 4 tasks run")
	tb.submitTwice("/services/shop_web/rollback", "")
	tb.until("/events", "finished its rollback")
	tb.until("/services/shop_web", "<p>All 4 tasks run")
	tb.submitTwice("/services/shop_web/restart", "")
	tb.run(tb.host, asAnna+"ctl service update -q shop_web") // it waits for the restart
	tb.submitTwice("/nodes/w1/drain", "")
	tb.until("/nodes/w1", "It is drained")
	tb.until("/services/shop_web", "All 4 tasks run, on 3 nodes.")
	tb.submitTwice("/nodes/w1/activate", "")
	tb.until("/balance", "Move 1 task to a better place?")
	tb.submitTwice("/balance", "")
	tb.until("/services/shop_web", "All 4 tasks run, on 4 nodes.")

	tb.run(tb.host, asAnna+"ctl service create -d --name faulty --restart-delay 1h alpine sh -c 'echo last words; exit 3'")
	tb.await("head", `^faulty fails on \w+\. faulty\.1: task: non-zero exit \(3\)`)
	tb.sameAsExplain()
	tb.until("/services/faulty", "<pre>last words</pre>")
	tb.run(tb.host, asAnna+"ctl service update -d --constraint-add node.labels.zone==a faulty")
	tb.await("head", `^faulty waits for a node\. faulty\.1: no suitable node`)
	tb.run(tb.host, asAnna+"ctl service rm faulty")
	tb.calm()
}

func TestPowerCutsCauseNoFalseAlarm(t *testing.T) {
	testenv.Long(t)
	tb := openPage(t)
	for range rounds {
		tb.must(tb.cutSource().Start(t.Context()))
		tb.calm()
	}
}

func TestChangesOfTheLeaderCauseNoFalseAlarm(t *testing.T) {
	testenv.Long(t)
	tb := openPage(t)
	for round := range rounds {
		leader, err := tb.fleet.Leader(t.Context())
		tb.must(err)
		tb.expect(false, leader)
		if round%2 == 0 {
			tb.must(leader.StopDaemon(t.Context()))
		} else {
			tb.must(leader.KillDaemon(t.Context()))
		}
		tb.must(tb.fleet.AwaitOtherLeader(t.Context(), leader, waitLimit))
		tb.await("head", "^"+leader.Name()+" does not answer")
		tb.must(leader.Start(t.Context()))
		tb.calm()
	}
}

// TestThePageOpensThroughSSH runs "ctl ui" in an ssh session on a manager, and then the ssh command that it prints.
func TestThePageOpensThroughSSH(t *testing.T) {
	testenv.Long(t)
	const sshd = "/usr/sbin/sshd"
	d := newDesk(t)
	m1 := d.fleet.Members[0].Host
	if err := m1.Install(t.Context(), "openssh-server"); err != nil {
		t.Fatal(err)
	}
	d.run(m1, "grep -q ^sshd: /etc/passwd || useradd -l -M -r sshd")
	key := d.run(d.host, "ssh-keygen -q -t ed25519 -N '' -f /run/key && cat /run/key.pub")
	d.run(m1, "mkdir -p /run/sshd && ssh-keygen -q -t ed25519 -N '' -f /run/hostkey && echo '"+key+"' >/run/keys && "+
		sshd+" -f /dev/null -h /run/hostkey -o AuthorizedKeysFile=/run/keys -o StrictModes=no -o PidFile=none -o UsePAM=no")
	const ssh = "ssh -F /dev/null -i /run/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o ConnectionAttempts=10 "
	printed, link := d.startUI(d.host, ssh+"root@m1 "+strings.TrimSpace(d.run(m1, "command -v ctl"))+" ui '2>&1'")
	lines := strings.Split(printed, "\n")
	at := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "ctl: on your own machine, run: ssh ") })
	if at < 0 {
		t.Fatalf("ctl ui has printed no ssh command:\n%s", printed)
	}
	_, arguments, _ := strings.Cut(lines[at], "run: ssh ")
	d.spawn(d.host, ssh+arguments)
	d.login(link)
	d.openTab().await("head", `^All services are running\.`)
}
