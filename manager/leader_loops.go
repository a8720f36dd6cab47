package manager

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/logins"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/keys/servicekeys"
	"github.com/skep-project/skep/manager/networks"
	"github.com/skep-project/skep/manager/store"
)

// A leaderLoop repeats a step while this manager leads. Each step reads the current state,
// so a new leader continues the work.
type leaderLoop struct {
	name string
	// action is the initiator of the changes in the audit trail. If it is empty, they have
	// none.
	action string
	// watch and signal run the next step at once. Both are optional.
	watch  []store.Key
	signal <-chan struct{}
	// pause is the longest time between two steps.
	pause time.Duration
	step  func(context.Context) error
}

// leaderLoopRetry is the wait before a failed step is repeated.
const leaderLoopRetry = time.Second

// run repeats the step until ctx ends.
func (l leaderLoop) run(ctx context.Context, s *store.Store, log *slog.Logger) {
	if l.action != "" {
		ctx = auditor.WithSystemAction(ctx, l.action)
	}
	w := s.Watch(l.watch...)
	defer w.Close()
	for began := time.Now(); ; {
		w.Take() // the changes do not matter: the step reads the state
		err := l.step(ctx)
		if ctx.Err() != nil {
			return
		}
		pause, changed, signal := l.untilNextStep(began), w.C(), l.signal
		if err != nil {
			log.LogAttrs(ctx, slog.LevelWarn, "a loop of the leader failed, retrying", slog.String("loop", l.name), slog.Any("err", err))
			pause, changed, signal = leaderLoopRetry, nil, nil
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-signal:
		case <-time.After(pause):
		}
	}
}

// maxAlignedPause is the longest pause of the loops that wake up together. The step of a slower loop can rely on its whole pause.
const maxAlignedPause = 2 * time.Second

// untilNextStep returns the pause, or for a frequent loop the time until the next multiple of it. All loops begin together, so the
// process wakes up once for several of them.
func (l leaderLoop) untilNextStep(began time.Time) time.Duration {
	if l.pause == 0 || l.pause > maxAlignedPause {
		return l.pause
	}
	return l.pause - time.Since(began)%l.pause
}

// lead runs the leader's loops until ctx ends.
func (m *Manager) lead(ctx context.Context, _ uint64) {
	if !m.awaitFloor(ctx) {
		return
	}
	var wg sync.WaitGroup
	for _, l := range m.leaderLoops() {
		wg.Go(func() { l.run(ctx, m.store, m.cfg.Log) })
	}
	wg.Wait()
}

func (m *Manager) leaderLoops() []leaderLoop {
	cluster, member, node, token := store.Key{Kind: store.KindCluster}, store.Key{Kind: store.KindMember}, store.Key{Kind: store.KindNode}, store.Key{Kind: store.KindToken}
	backups := m.backupScheduler()
	return []leaderLoop{
		// These loop on their own, most because they keep a state: their step returns only when
		// ctx ends, or with an error.
		{name: "leases", step: m.components.dispatch.Lead},
		{name: "membership", action: "KeepManagers", step: m.components.membership.Run},
		{name: "reconcile", step: m.components.reconcile.Run},
		{name: "deployments", action: "DeployStack", step: func(ctx context.Context) error { return m.components.control.RunDeployments(ctx, m.cfg.Log) }},
		{name: "cluster volumes", step: m.keepClusterVolumes},
		{name: "events", step: m.publishLeaderEvents},
		{name: "tokens", action: "KeepTokens", step: func(ctx context.Context) error { return m.components.registry.Run(ctx, m.cfg.Log) }},
		{name: "replicas", step: m.components.replicas.Lead},
		{name: "balance", action: "BalanceServices", step: func(ctx context.Context) error { return control.KeepBalanced(ctx, m.db, m.cfg.Log) }},
		{name: "gone nodes", action: "RemoveGoneNode", step: func(ctx context.Context) error { return control.RemoveGoneNodes(ctx, m.db, m.cfg.Log) }},

		{name: "feature level", action: "RaiseFeatureLevel", watch: []store.Key{cluster, member, node}, pause: time.Minute, step: m.components.membership.UpdateFeatureLevel},
		// No record shows which managers respond, so the step also runs every second.
		{name: "data keys", action: "RotateDataKey", watch: []store.Key{cluster, member, node}, pause: time.Second, step: m.keys.Step},
		{name: "compromised managers", action: "CondemnNode", watch: []store.Key{cluster, member, node, token, {Kind: store.KindUser}}, pause: time.Minute, step: m.components.compromise.Step},
		// The step reads all nodes, so it does not run after each change of a node: a rotation
		// renews the certificates of all of them.
		{name: "root CA", action: "RotateRoot", pause: 500 * time.Millisecond, step: func(ctx context.Context) error { return rootca.Step(ctx, m.db, m.cfg.Log) }},
		{name: "root schedule", action: "RotateRoot", watch: []store.Key{cluster}, pause: time.Minute,
			step: func(ctx context.Context) error {
				return rootca.StartScheduled(ctx, m.db, m.cfg.Log, RootMaker{Authority: m.components.authority}.Next)
			}},
		{name: "service CA", action: "KeepServiceCA", pause: time.Minute, step: func(ctx context.Context) error { return servicekeys.Prune(ctx, m.db) }},
		// The end of a login makes no audit record.
		{name: "logins", pause: 2 * time.Second, step: m.components.control.EndExpiredLogins},
		{name: "keys of issuers", pause: logins.FetchPause, step: m.refreshIssuerKeys},
		// Addresses that were released become free without an event, so the step also runs
		// every few seconds.
		{name: "networks", action: "KeepNetworks", watch: []store.Key{cluster, node, {Kind: store.KindNetwork}}, pause: 5 * time.Second, step: func(ctx context.Context) error { return networks.Step(ctx, m.db) }},
		{name: "address check", action: "KeepNetworks", watch: []store.Key{cluster}, pause: 5 * time.Second, step: func(ctx context.Context) error { return networks.StartAddressCheck(ctx, m.db) }},
		// Confirmations make no audit record.
		{name: "closed ports", watch: []store.Key{node, {Kind: store.KindService}}, pause: time.Minute,
			step: func(ctx context.Context) error { return networks.ConfirmPorts(ctx, m.db, m.components.streams.Call) }},
		// New candidates make no audit record.
		{name: "floating addresses", watch: []store.Key{cluster, node}, pause: time.Minute, step: func(ctx context.Context) error { return floating.Step(ctx, m.db) }},
		{name: "subnets", action: "KeepNetworks", pause: time.Second, step: func(ctx context.Context) error { return control.GrowNetworks(ctx, m.db) }},
		{name: "secrets", action: "RotateSecret", watch: []store.Key{{Kind: store.KindSecret}, {Kind: store.KindService}}, pause: time.Minute,
			step: func(ctx context.Context) error { return control.RotateSecrets(ctx, m.db, m.cfg.Log) }},
		{name: "configs", action: "RotateConfig", watch: []store.Key{{Kind: store.KindConfig}, {Kind: store.KindService}}, pause: time.Minute,
			step: func(ctx context.Context) error { return control.RotateConfigs(ctx, m.db, m.cfg.Log) }},
		{name: "one-off jobs", action: "RemoveService", pause: time.Minute, step: func(ctx context.Context) error { return control.RemoveOneOffJobs(ctx, m.db) }},
		// A removal becomes overdue without an event.
		{name: "volumes", action: "KeepVolumes", pause: 10 * time.Second, step: m.components.control.KeepVolumes},
		// The step does not run after each change of a task: a task has the time at which it began to run.
		{name: "node failures", watch: []store.Key{node}, pause: 2 * time.Second, step: func(ctx context.Context) error { return control.RecordNodeFailures(ctx, m.db) }},
		{name: "backups", action: "SaveBackup", watch: []store.Key{cluster}, pause: 10 * time.Second, step: backups.Step},
		{name: "audit trail", pause: checkpointInterval, step: m.addCheckpoint},
		{name: "external CAs", action: "WatchExternalCA", signal: m.externalCA.Changed(), pause: probeInterval, step: m.checkExternalCAs},
	}
}

// refreshIssuerKeys makes an audit record only if an issuer has other keys.
func (m *Manager) refreshIssuerKeys(ctx context.Context) error {
	audited := func(ctx context.Context) context.Context { return auditor.WithSystemAction(ctx, "FetchIssuerKeys") }
	return m.components.control.RefreshIssuerKeys(ctx, audited, m.cfg.Log)
}
