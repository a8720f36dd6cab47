package agent

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// describePeriod is how often the agent asks the runtime for the host's resources.
// describeTimeout limits the wait for the answer, and describeRetry is the pause after a
// failure.
const (
	describePeriod  = time.Minute
	describeTimeout = 5 * time.Second
	describeRetry   = 3 * time.Second
	// unavailableWarnAfter is how long the runtime may be unavailable before the agent logs a
	// warning. A booting host starts the runtime within that time.
	unavailableWarnAfter = 30 * time.Second
)

// SetAddress sends the managers the address at which other nodes reach this one, if the address has changed. It never blocks.
func (a *Agent) SetAddress(host string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if host != a.address {
		a.address = host
		wait.Notify(a.changed)
	}
}

// SetTrustDigest sends the digest of the node's trusted roots to the managers if it has changed.
// It never blocks.
func (a *Agent) SetTrustDigest(digest []byte) {
	a.mu.Lock()
	a.trustDigest = digest
	a.mu.Unlock()
	wait.Notify(a.changed)
}

// SetWireGuardKeys sends the node's public key for the packets between hosts to the managers, and the
// key that will replace it. Either can be empty. SetWireGuardKeys never blocks.
func (a *Agent) SetWireGuardKeys(current, next []byte) {
	a.mu.Lock()
	a.wireguardKeys = [2][]byte{current, next}
	a.mu.Unlock()
	wait.Notify(a.changed)
}

// SetHostFindings sends the managers what the checks of this host have found: the reason why it cannot connect containers to networks,
// the other checks that it does not pass, and the firewall that refuses connections to it by default. All are empty at the start.
// The caller must not change problems afterwards. SetHostFindings never blocks.
func (a *Agent) SetHostFindings(networkFault string, problems []*modelv1.HostProblem, inputFirewall string) {
	a.mu.Lock()
	a.networkFault, a.hostProblems, a.inputFirewall = networkFault, problems, inputFirewall
	a.mu.Unlock()
	wait.Notify(a.changed)
}

// SetPromotionFault sends the managers the reason why this node has failed to become one of them, if the reason has
// changed. An empty reason means that it has not failed, as at the start. SetPromotionFault never blocks.
func (a *Agent) SetPromotionFault(reason string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if reason != a.promotionFault {
		a.promotionFault = reason
		wait.Notify(a.changed)
	}
}

// SetUnlockKeySave sends the managers whether this node has saved its unlock key, if that has changed. The caller must not change
// save afterwards. SetUnlockKeySave never blocks.
func (a *Agent) SetUnlockKeySave(save *modelv1.UnlockKeySave) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !proto.Equal(save, a.unlockKeySave) {
		a.unlockKeySave = save
		wait.Notify(a.changed)
	}
}

// SetKeptPorts sends the managers the ports of teams that processes of the host have kept, if they have changed. It never blocks.
func (a *Agent) SetKeptPorts(ports []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !slices.Equal(ports, a.keptPorts) {
		a.keptPorts = ports
		wait.Notify(a.changed)
	}
}

// SetFloating sends the managers the subnets in which the host can announce floating addresses, and those that it holds. It never blocks.
func (a *Agent) SetFloating(subnets, held []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.subnets, a.held = subnets, held
	wait.Notify(a.changed)
}

// addChanging adds the fields of the description that change while the agent runs.
func (a *Agent) addChanging(d *modelv1.NodeDescription) {
	a.mu.Lock()
	defer a.mu.Unlock()
	d.Trusts, d.WireguardKey, d.WireguardNextKey = a.trustDigest, a.wireguardKeys[0], a.wireguardKeys[1]
	d.NetworkFault, d.PromotionFault, d.KeptPorts = a.networkFault, a.promotionFault, a.keptPorts
	d.HostProblems, d.InputFirewall, d.UnlockKeySave = a.hostProblems, a.inputFirewall, a.unlockKeySave
	d.Address, d.Subnets, d.FloatingAddresses = a.address, a.subnets, a.held
	a.addNetworkFailure(d)
	if history, _ := a.worker.Position(); !history.IsZero() {
		d.History = history.Bytes()
	}
}

// describe sends the node's description to the managers, now and when it changes. Until the
// platform and the resources of the host are known, it sends none, and the managers keep the
// last one. If the runtime fails later, its last answer stays valid.
func (a *Agent) describe(ctx context.Context, c *session.Client) {
	var host *modelv1.NodeDescription
	failingSince, warned := time.Time{}, false
	for {
		pause := describePeriod
		found, err := a.describeHost(ctx)
		if host == nil {
			host = found
		}
		switch {
		case err == nil:
			host, failingSince, warned = found, time.Time{}, false
		case ctx.Err() != nil:
			return
		default:
			pause = describeRetry
			level := slog.LevelDebug
			if failingSince.IsZero() {
				failingSince, level = time.Now(), slog.LevelInfo
			}
			if !warned && (time.Since(failingSince) >= unavailableWarnAfter || exec.LogLevel(err) == slog.LevelWarn) {
				warned, level = true, slog.LevelWarn
			}
			a.cfg.Log.LogAttrs(ctx, level, "the container runtime does not describe this host, will retry", slog.Any("err", err))
		}
		a.sendDescription(c, host)
		if !a.redescribe(ctx, c, host, pause) {
			return
		}
	}
}

// sendDescription sends the description of the node; host is the runtime's part, nil if it is not known yet.
func (a *Agent) sendDescription(c *session.Client, host *modelv1.NodeDescription) {
	if host == nil {
		return
	}
	d := proto.CloneOf(host)
	if a.cfg.Description != nil {
		proto.Merge(d, a.cfg.Description)
	}
	if a.cfg.Hostname != nil {
		d.Hostname = a.cfg.Hostname()
	}
	a.addChanging(d)
	if a.cfg.ClusterVolumes != nil { // after the history, so that the reports are not older
		a.cfg.ClusterVolumes.Describe(d)
	}
	if a.spares != nil {
		d.Images = a.spares.Inventory()
	}
	a.addVolumes(d)
	if a.cfg.Generations != nil {
		d.VolumeGenerations = a.cfg.Generations.Generations()
	}
	a.addRoutes(d)
	a.addAddresses(d)
	if a.cfg.DataAddress != nil {
		if address := a.cfg.DataAddress(); address.IsValid() {
			d.DataAddress = address.String()
		}
	}
	c.Describe(d)
}

// addRoutes adds the routes of the host to the description. Without them, the managers may choose the same
// addresses for containers. Only the goroutine of describe calls it.
func (a *Agent) addRoutes(d *modelv1.NodeDescription) {
	if a.cfg.HostRoutes == nil {
		return
	}
	if found, err := a.cfg.HostRoutes(); err == nil {
		a.routes = found
	} else {
		a.cfg.Log.Warn("listing the routes of this host failed, the managers keep the last ones", slog.Any("err", err))
	}
	d.Routes = a.routes
}

// addAddresses adds the addresses of the host to the description, so that other nodes keep the containers of teams from
// them. Only the goroutine of describe calls it.
func (a *Agent) addAddresses(d *modelv1.NodeDescription) {
	if a.cfg.HostAddresses == nil {
		return
	}
	if found, err := a.cfg.HostAddresses(); err == nil {
		a.addresses = found
	} else {
		a.cfg.Log.Warn("listing the addresses of this host failed, the managers keep the last ones", slog.Any("err", err))
	}
	d.Addresses = a.addresses
}

// addVolumes adds the volumes to the description. Without the pinned ones, no task that expects data in
// one is placed here, and after a restore, new pinned volumes wait for the next description.
func (a *Agent) addVolumes(d *modelv1.NodeDescription) {
	if a.cfg.UnpinnedVolumes != nil {
		d.UnpinnedVolumes = a.cfg.UnpinnedVolumes()
	}
	if a.cfg.PinnedVolumes == nil {
		return
	}
	found, err := a.cfg.PinnedVolumes()
	if err != nil {
		a.cfg.Log.Warn("listing the pinned volumes failed, will retry", slog.Any("err", err))
		d.VolumesUnknown = true
		return
	}
	for name, x := range found {
		if d.Volumes == nil {
			d.Volumes = make(map[string][]byte, len(found))
		}
		d.Volumes[name] = x.Bytes()
	}
}

// redescribe sends the description again when a part changes that does not come from the
// runtime. It returns true after pause, false if ctx ends.
func (a *Agent) redescribe(ctx context.Context, c *session.Client, host *modelv1.NodeDescription, pause time.Duration) bool {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	var mountsChanged <-chan struct{}
	if a.cfg.ClusterVolumes != nil {
		mountsChanged = a.cfg.ClusterVolumes.Changed()
	}
	for {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return true
		case <-a.changed:
			a.sendDescription(c, host)
		case <-mountsChanged:
			a.sendDescription(c, host)
		case <-a.cfg.VolumesChanged:
			a.sendDescription(c, host)
		}
	}
}

// describeHost asks the runtime for the host's description.
func (a *Agent) describeHost(ctx context.Context) (*modelv1.NodeDescription, error) {
	ctx, stop := context.WithTimeout(ctx, describeTimeout)
	defer stop()
	return a.cfg.Runtime.Describe(ctx)
}
