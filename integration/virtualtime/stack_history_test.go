package virtualtime

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
)

// stackSteps is the number of steps in a random history of a stack.
const stackSteps = 60

// Two users deploy, roll back, cancel and update one stack at random, while clients and leaders are lost and migrations fail.
// Each commit must keep the rules in stack_rules_test.go, and each command must report what the history has.
//
// The seed fixes the steps. Ids and the order of goroutines differ between runs, so a failure can need several runs.
func TestAStackKeepsItsOrderAndItsHistoryInARandomHistory(t *testing.T) {
	for seed := *stackFrom; seed < *stackFrom+*stackCount; seed++ {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				h := newStackHistory(c, seed)
				defer func() {
					if h.rules.report(); t.Failed() {
						t.Logf("repeat with: go test ./integration/virtualtime -run AStackKeeps -stack-from %d -stack-count 1", seed)
					}
				}()
				for range stackSteps {
					h.step()
					// The short pauses hit the time between the record of a deployment and its first steps.
					time.Sleep(time.Duration(h.rng.Int64N(int64(oneOf(h.rng, 20*time.Millisecond, 3*time.Second, 10*time.Second, 20*time.Second)))))
				}
				h.finish()
			})
		})
	}
}

// A stackHistory is one run.
type stackHistory struct {
	c     *cluster
	rules *stackRules
	rng   *rand.Rand
	ms    []*host
	users map[string]remoteJob
	// releases is the number of releases so far. broken has those whose migration fails at the moment.
	releases int
	broken   sync.Map
	commands []*stackCommand
	running  sync.WaitGroup
}

// A stackCommand is a call of ctl. Its results are valid when stackHistory.running is done.
type stackCommand struct {
	user, line string
	// message is unique, and empty unless the command starts a deployment.
	message string
	// isLost is true if the test has ended the command.
	isLost bool
	code   int
	output string
}

func newStackHistory(c *cluster, seed uint64) *stackHistory {
	h := &stackHistory{c: c, rules: newStackRules(c), rng: rand.New(rand.NewPCG(seed, 7)), releases: 1}
	h.ms = c.managers(3, nil)
	for _, m := range h.ms {
		m.containers.SetScript(func(s exec.Spec) exectest.Script {
			script := exectest.ReadScript(s)
			if _, isBroken := h.broken.Load(releaseIn(s.Template)); isBroken && script.Ends {
				script.Exit.Code = 1
			}
			script.StartDelay = 300 * time.Millisecond
			return script
		})
	}
	h.users = map[string]remoteJob{"ann": c.deployer("ann", h.ms), "bob": c.deployer("bob", h.ms)}
	h.users["ann"].mustCommand(deployStack, h.file(1))
	return h
}

func (*stackHistory) file(release int) string {
	return releaseFile(fmt.Sprint("r", release), time.Duration(1+release%5)*time.Second)
}

func (h *stackHistory) step() {
	switch n := h.rng.IntN(20); {
	case n < 6:
		if h.releases++; h.rng.IntN(4) == 0 {
			h.broken.Store(fmt.Sprint("r", h.releases), true)
		}
		h.deploy(deployStack, h.file(h.releases))
	case n < 9: // the cause of a failed migration may have gone
		release := max(1, h.releases-h.rng.IntN(2))
		if h.rng.IntN(2) == 0 {
			h.broken.Delete(fmt.Sprint("r", release))
		}
		h.deploy(deployStack, h.file(release))
	case n < 11:
		h.deploy("stack rollback --quiet s", "")
	case n < 12:
		h.deploy(fmt.Sprint("stack rollback --quiet s ", 1+h.rng.IntN(len(h.commands)/2+1)), "")
	case n < 13:
		h.start(&stackCommand{line: "stack cancel s"}, "")
	case n < 16:
		h.start(&stackCommand{line: fmt.Sprintf("service update -d --env-add V=%s%d s_%s", byHand, len(h.commands), oneOf(h.rng, "migrate", "api", "web"))}, "")
	default:
		h.loseLeader()
	}
}

func (h *stackHistory) deploy(line, file string) {
	message := fmt.Sprint("command-", len(h.commands))
	h.start(&stackCommand{message: message, line: strings.Replace(line, "--quiet", oneOf(h.rng, "--quiet", "--quiet", "--detach")+" --timeout 10m -m "+message, 1)}, file)
}

// start runs a command in the background. It ends each fourth one early.
func (h *stackHistory) start(cmd *stackCommand, input string) {
	cmd.user, h.commands = oneOf(h.rng, "ann", "bob"), append(h.commands, cmd)
	ctx, stop := context.WithCancel(h.c.t.Context())
	lifetime := time.Hour
	if h.rng.IntN(4) == 0 {
		lifetime = time.Duration(h.rng.Int64N(int64(oneOf(h.rng, 20*time.Millisecond, 5*time.Second))))
	}
	h.rules.notef("%s: %s, for at most %v", cmd.user, cmd.line, lifetime)
	h.running.Go(func() {
		defer stop()
		defer time.AfterFunc(lifetime, stop).Stop()
		cmd.code, cmd.output = h.users[cmd.user].command(ctx, cmd.line, input)
		cmd.isLost = ctx.Err() != nil
		h.rules.notef("%s: %s: exit code %d", cmd.user, cmd.line, cmd.code)
	})
}

// loseLeader kills the leader, or cuts it off so that it continues for a while beside the next one.
func (h *stackHistory) loseLeader() {
	kills, i := h.rng.IntN(2) == 0, slices.IndexFunc(h.ms, (*host).leads)
	if i < 0 {
		return
	}
	leader := h.ms[i]
	h.rules.notef("lose the leader %s, by a kill: %t", leader.name, kills)
	if kills {
		leader.kill()
		defer leader.start()
	} else {
		h.c.net.isolate(leader.addr, true)
		defer h.c.net.isolate(leader.addr, false)
	}
	time.Sleep(3 * time.Second)
}

// finish checks the results of the commands, and that the stack can still be deployed.
func (h *stackHistory) finish() {
	t := h.c.t
	h.running.Wait()
	h.users["bob"].mustCommand(deployStack, h.file(h.releases+1))
	time.Sleep(time.Second) // each manager has then applied the end
	records, states := h.rules.deployments(), map[string]int{}
	for _, cmd := range h.commands {
		if cmd.message != "" {
			h.checkCommand(cmd)
		}
	}
	var want []string
	for _, d := range records {
		state := strings.ToLower(strings.TrimPrefix(d.GetState().String(), "DEPLOYMENT_STATE_"))
		states[state]++
		want = append(want, fmt.Sprintf("%d,%s,%s", d.GetNumber(), d.GetDeployer().GetName(), state))
	}
	t.Logf("deployments: %v", states)
	got := strings.Fields(h.users["ann"].mustCommand("stack history --format {{.Number}},{{.User}},{{.State}} s", ""))
	isInvented := func(row string) bool { return !slices.Contains(want, row) }
	if len(got) != min(len(want), 10) || got[0] != want[len(want)-1] || slices.ContainsFunc(got, isInvented) {
		t.Errorf("the history is %v, want the newest and nine more of %v", got, want)
	}
}

// checkCommand compares the result of a command with the record of its deployment.
func (h *stackHistory) checkCommand(cmd *stackCommand) {
	t, count := h.c.t, 0
	waits := !strings.Contains(cmd.line, "--detach")
	for _, d := range h.rules.deployments() {
		if d.GetMessage() != cmd.message {
			continue
		}
		count++
		hasSucceeded := d.GetState() == stackSucceeded
		switch {
		case d.GetDeployer().GetName() != cmd.user:
			t.Errorf("%s: the history names user %s, want %s", cmd.line, d.GetDeployer().GetName(), cmd.user)
		case waits && cmd.code == 0 && !hasSucceeded, cmd.code != 0 && hasSucceeded && !cmd.isLost:
			t.Errorf("%s: exit code %d, but deployment %d is %v: %s", cmd.line, cmd.code, d.GetNumber(), d.GetState(), cmd.output)
		}
	}
	if count > 1 || count == 0 && cmd.code == 0 {
		t.Errorf("%s: exit code %d with %d deployments: %s", cmd.line, cmd.code, count, cmd.output)
	}
}
