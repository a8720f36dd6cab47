package virtualtime

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/manager/backup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An interrupter kills the leader when it logs a step, before it can begin the next one. A step that the next leader
// repeats does not kill that leader.
type interrupter struct {
	c *cluster

	mu     sync.Mutex // guards the fields below
	steps  []string   // parts of the log records of the steps that have not been interrupted yet
	killed []*host
}

func (i *interrupter) observe(r record) {
	h := i.c.hosts[slices.IndexFunc(i.c.hosts, func(h *host) bool { return h.name == r.host })]
	i.mu.Lock()
	defer i.mu.Unlock()
	at := slices.IndexFunc(i.steps, func(part string) bool { return strings.Contains(cmp.Or(r.attrs["step"], r.message), part) })
	if at < 0 {
		return
	}
	i.steps = slices.Delete(i.steps, at, at+1)
	if !slices.Contains(i.killed, h) {
		i.killed = append(i.killed, h)
		h.stack.kill()
		h.stop()
	}
}

// restart starts the killed daemons, after the others have had time for an election. It reports whether there were any.
func (i *interrupter) restart() bool {
	i.mu.Lock()
	killed := slices.Clone(i.killed)
	i.mu.Unlock()
	for _, h := range killed {
		time.Sleep(3 * time.Second)
		h.kill()
		h.await()
		i.mu.Lock()
		i.killed = slices.DeleteFunc(i.killed, func(other *host) bool { return other == h })
		i.mu.Unlock()
		h.start()
	}
	return len(killed) > 0
}

// checkBackupOf checks that a backup of the last state of a manager could be restored. A manager that is starting or was
// killed again gives none.
func (i *interrupter) checkBackupOf(m *host) {
	data, err := m.backup(true)
	if err != nil {
		return
	}
	im, err := backup.Read(bytes.NewReader(data))
	if err != nil {
		i.c.t.Fatal(err)
	}
	for _, fault := range im.Check(time.Now()) {
		i.c.t.Errorf("a restore of a backup between two steps would be refused: %s", fault)
	}
}

// A longChange is a request after which the leader changes keys or members in several steps. The swarm has the managers
// and two workers.
type longChange struct {
	name     string
	managers int
	prepare  func(ms, ws []*host) // optional
	request  func(ctx context.Context, request []byte, ms, ws []*host) error
	ended    func(ms, ws []*host) bool
	// steps are parts of the log records of steps. They belong to one loop of the leader: another loop could commit its
	// step while the leader dies, and log nothing.
	steps []string
}

func longChanges() []longChange {
	promote := func(_ context.Context, _ []byte, ms, ws []*host) error { return ms[0].update(ws[0], asManager, 0) }
	demote := func(_ context.Context, _ []byte, ms, _ []*host) error { return ms[0].update(ms[3], asWorker, 0) }
	demoted := func(ms, _ []*host) bool { return hasOnlyNewDataKey(ms[:3]) }
	return []longChange{{
		name: "promotion", managers: 3, request: promote, steps: []string{"member added as a learner", "member became a voter"},
		ended: func(ms, ws []*host) bool { return ms[0].member(ws[0]).GetVoter() },
	}, {
		name: "demotion", managers: 4, request: demote, ended: demoted, steps: []string{"member removed"},
	}, {
		name: "data key", managers: 4, request: demote, ended: demoted,
		steps: []string{"replacing the keys", "offered to the managers", " activated", "data keys are no longer used"},
	}, {
		name: "witness", managers: 2, steps: []string{"member added as a learner", "member became a voter"},
		request: func(ctx context.Context, request []byte, ms, ws []*host) error {
			_, err := ms[0].control().UpdateNode(ctx, &controlv1.UpdateNodeRequest{RequestId: request, Ref: ws[1].name, Witness: new(true)})
			return err
		},
		ended: func(ms, ws []*host) bool { return ms[0].member(ws[1]).GetVoter() },
	}, {
		name: "third manager beside a witness", managers: 2, request: promote, steps: []string{"member became a voter", "the witness no longer votes"},
		prepare: func(ms, ws []*host) { ms[0].makeWitness(ws[1], true); ms[0].awaitWitness(ws[1], true) },
		ended: func(ms, ws []*host) bool {
			witness := ms[0].member(ws[1])
			return ms[0].member(ws[0]).GetVoter() && witness.GetWitness() && !witness.GetVoter()
		},
	}, {
		name: "root rotation", managers: 3, steps: []string{"the new root signs", "the previous root is no longer trusted"},
		request: func(ctx context.Context, request []byte, ms, _ []*host) error {
			_, err := ms[0].control().RotateRoot(ctx, &controlv1.RotateRootRequest{RequestId: request})
			return err
		},
		ended: func(ms, _ []*host) bool { return ms[0].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) },
	}, {
		name: "compromised manager", managers: 4, steps: []string{"join tokens revoked", "compromised managers removed", "unlock key replaced", "all keys and tokens"},
		prepare: func(ms, _ []*host) { ms[0].token(&controlv1.CreateTokenRequest{Uses: 1}) },
		request: func(ctx context.Context, request []byte, ms, _ []*host) error {
			_, err := ms[0].control().CondemnNode(ctx, &controlv1.CondemnNodeRequest{RequestId: request, Ref: ms[3].name, Remove: true})
			return err
		},
		ended: func(ms, _ []*host) bool {
			return ms[0].recoveryComplete() && ms[0].root().GetCondemned().GetLeftBehind() == 0 && hasOnlyNewDataKey(ms[:3])
		},
	}}
}

// hasOnlyNewDataKey reports whether the managers have replaced the first data key, and no other node has the new one.
func hasOnlyNewDataKey(ms []*host) bool {
	active := ms[0].record().GetDataKey().GetActive()
	return active > 1 && ms[0].keyRotationComplete(active, len(ms))
}

func TestChangesOfKeysAndMembersEndIfTheLeaderIsLostAfterEachStep(t *testing.T) {
	for _, change := range longChanges() {
		t.Run(change.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(change.managers, nil)
				ws := c.workers(2, ms[0])
				ms[0].ready(len(c.hosts))
				if change.prepare != nil {
					change.prepare(ms, ws)
				}
				time.Sleep(5 * time.Second) // the steps of the joins end
				i := &interrupter{c: c, steps: slices.Clone(change.steps)}
				c.log.observe(i.observe)
				i.run(change, ms, ws)
				c.log.observe(nil)
				i.restart()
				ms[0].write("after", time.Minute)
				ms[0].checkBackup(change.name)
				i.checkSteps()
			})
		})
	}
}

// run sends the request until it succeeds, and waits for the end of the change.
func (i *interrupter) run(change longChange, ms, ws []*host) {
	request, accepted := requestID(), false
	i.c.until(5*time.Minute, "the end of the change", func() bool {
		if time.Sleep(500 * time.Millisecond); i.restart() {
			i.checkBackupOf(ms[0])
		}
		if !accepted {
			ctx, stop := i.c.within(10 * time.Second)
			defer stop()
			accepted = change.request(ctx, request, ms, ws) == nil
		}
		return accepted && change.ended(ms, ws)
	})
}

func (i *interrupter) checkSteps() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.steps) > 0 {
		i.c.t.Errorf("no leader has logged the steps %q", i.steps)
	}
}
