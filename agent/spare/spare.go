// Package spare reports the images of a node to the managers, and pulls the spare images that they ask for. A spare image lets
// the node take over a service that runs on only one other node, also while the registry is unreachable. The managers ask in the
// same way for the new image of an update, before the node's task has its turn.
//
// The agent creates a [Keeper] with [New], runs it, passes each list of the managers to [Keeper.Set], and adds
// [Keeper.Inventory] to the description of the node. The managers choose the nodes. The runtime protects the disk and the
// pulls of tasks.
//
// Invariants:
//   - At most one spare image is being pulled, and only while the newest list asks for it.
//   - The inventory comes from the runtime, never from the list of the managers.
//   - Credentials are only in memory.
package spare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// listPeriod is how often the Keeper lists the images without a known change, because other programs can remove images.
	listPeriod = time.Minute
	// listTimeout limits one listing. After a failure, the last inventory stays valid.
	listTimeout = 30 * time.Second
	// reportPause is the shortest time between two inventories, because the leader writes each new one to the log.
	reportPause = 2 * time.Second
	// settleTime is the time between a request and the first pull of an image without a digest. The managers withdraw a request that
	// was only due to a late report about a loaded image, for whose name the registry can have another image.
	settleTime = 5 * time.Second
	// busyPause is the pause while tasks pull images.
	busyPause = 2 * time.Second
	// patience is the time for which the pulls of tasks can delay a spare image before that is a fault. The managers then ask another node.
	patience = 10 * time.Minute
)

// backoff has the pauses after failed pulls.
var backoff = wait.Backoff{First: 30 * time.Second, Max: 30 * time.Minute}

// Runtime is a container runtime that has images.
type Runtime interface {
	// ImageKeys returns the keys of package imagekey for the images that tasks can start without a registry, in ascending order.
	ImageKeys(ctx context.Context) ([]uint64, error)
	// ImagesChanged receives a value when the keys may have changed.
	ImagesChanged() <-chan struct{}
	// KeepSpares replaces the list of the images that the cleanup keeps as spares.
	KeepSpares(names []string)
	// PullSpare pulls an image for a service. Besides the errors of a registry, it returns [exec.ErrNoRoom], [exec.ErrTaskPulls]
	// and [exec.ErrSpareYielded].
	PullSpare(ctx context.Context, image string, service id.ID, auth *modelv1.RegistryAuth) error
}

// A Keeper keeps the spare images of one node. Its methods may be called concurrently.
type Keeper struct {
	runtime  Runtime
	onChange func()
	log      *slog.Logger

	listChanged, faultsChanged chan struct{} // capacity 1

	mu        sync.Mutex // guards the fields below; held for memory only
	pulls     []*pull
	inventory *modelv1.ImageInventory
	// outages contains the registries whose last answer was a failure of the registry itself.
	outages map[string]*retry
}

// A pull is a spare image that the node must pull.
type pull struct {
	asked    *dispatchv1.SpareImage
	service  id.ID
	query    imagekey.Query
	registry string
	askedAt  time.Time
	retry
	cancel context.CancelFunc // not nil while the pull runs
}

// A retry is the time of the next attempt. The zero value allows an attempt now.
type retry struct {
	at    time.Time
	pause time.Duration
	err   error // of the last failure
}

// backOff postpones the next attempt for twice as long as before. The random part separates the nodes.
func (r *retry) backOff(err error) {
	r.pause, r.err = backoff.Next(r.pause), err
	r.at = time.Now().Add(r.pause + rand.N(r.pause/4)) //nolint:gosec // not a secret
}

// New returns a Keeper that calls onChange after each change of its inventory. onChange must not block.
func New(runtime Runtime, onChange func(), log *slog.Logger) *Keeper {
	return &Keeper{
		runtime: runtime, onChange: onChange, log: log, outages: make(map[string]*retry),
		listChanged: make(chan struct{}, 1), faultsChanged: make(chan struct{}, 1),
	}
}

// Inventory returns the images of the node, or nil before the runtime has listed them. The caller must not change the result.
func (k *Keeper) Inventory() *modelv1.ImageInventory {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.inventory
}

// Set replaces the list of spare images. It cancels a pull that the list does not ask for, and never blocks. New credentials
// end the pause after a refused pull.
func (k *Keeper) Set(list *dispatchv1.SpareImages) {
	var names []string
	for _, img := range list.GetImages() {
		names = append(names, img.GetImage())
	}
	k.runtime.KeepSpares(names)
	k.mu.Lock()
	defer k.mu.Unlock()
	former := make(map[imagekey.Query]*pull, len(k.pulls))
	for _, p := range k.pulls {
		former[p.query] = p
	}
	k.pulls = nil
	for _, img := range list.GetImages() {
		service, err := id.FromBytes(img.GetService())
		if err != nil || !img.GetPull() {
			continue
		}
		query := imagekey.For(img.GetImage(), service)
		if p := former[query]; p != nil && proto.Equal(p.asked, img) {
			k.pulls = append(k.pulls, p)
			delete(former, query)
			continue
		}
		registry, _, _ := strings.Cut(img.GetImage(), "/") // the managers store complete names
		first := retry{at: time.Now()}
		if !strings.Contains(img.GetImage(), "@") {
			first.at = first.at.Add(settleTime)
		}
		k.pulls = append(k.pulls, &pull{asked: img, service: service, query: query, registry: registry, askedAt: time.Now(), retry: first})
	}
	for _, p := range former {
		if p.cancel != nil {
			p.cancel()
		}
	}
	wait.Notify(k.listChanged)
	wait.Notify(k.faultsChanged)
}

// Run lists and pulls images until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	var running sync.WaitGroup
	running.Go(func() { k.keepListing(ctx) })
	running.Go(func() { k.keepPulling(ctx) })
	running.Wait()
}

func (k *Keeper) keepListing(ctx context.Context) {
	for {
		err := k.list(ctx)
		if !wait.Sleep(ctx, reportPause) {
			return
		}
		if err != nil {
			k.log.LogAttrs(ctx, slog.LevelDebug, "listing the images failed, will retry", slog.Any("err", err))
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-k.runtime.ImagesChanged():
		case <-k.faultsChanged:
		case <-time.After(listPeriod):
		}
	}
}

// list updates the inventory.
func (k *Keeper) list(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, listTimeout)
	defer stop()
	keys, err := k.runtime.ImageKeys(ctx)
	if err != nil {
		return err
	}
	k.mu.Lock()
	inventory := &modelv1.ImageInventory{Keys: keys}
	inventory.Faults = k.faults(inventory)
	changed := k.inventory == nil || !proto.Equal(inventory, k.inventory)
	k.inventory = inventory
	k.mu.Unlock()
	if changed {
		k.onChange()
		wait.Notify(k.listChanged)
	}
	return nil
}

// faults returns why spare images are missing in an inventory. The caller holds k.mu.
func (k *Keeper) faults(inventory *modelv1.ImageInventory) (faults []*modelv1.SpareImageFault) {
	for _, p := range k.pulls {
		err := p.err
		if err == nil && k.outages[p.registry] != nil {
			err = exec.ErrRegistryUnreachable // the error of the outage names the image of another service
		}
		if err != nil && !p.query.In(inventory) && len(faults) < imagekey.MaxFaults {
			faults = append(faults, &modelv1.SpareImageFault{
				Key: p.query.FaultKey(), Reason: rpc.OneLine(err.Error(), imagekey.MaxReason), NoRoom: errors.Is(err, exec.ErrNoRoom),
			})
		}
	}
	slices.SortFunc(faults, func(a, b *modelv1.SpareImageFault) int { return cmp.Compare(a.GetKey(), b.GetKey()) })
	return faults
}

func (k *Keeper) keepPulling(ctx context.Context) {
	for ctx.Err() == nil {
		pullCtx, cancel := context.WithCancel(ctx)
		p, next := k.takeDue(cancel)
		if p != nil {
			pause := k.attempt(pullCtx, p)
			cancel()
			wait.Sleep(ctx, pause)
			continue
		}
		cancel()
		var due <-chan time.Time
		if !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
		case <-k.listChanged:
		case <-due:
		}
	}
}

// takeDue returns the pull that has waited longest, and stores cancel in it. If no pull is due, it returns the time of the next
// one, or zero.
func (k *Keeper) takeDue(cancel context.CancelFunc) (_ *pull, next time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(k.outages, func(_ string, r *retry) bool { return now.Sub(r.at) > backoff.Max })
	var due *pull
	for _, p := range k.pulls {
		at := p.at
		if outage := k.outages[p.registry]; outage != nil && outage.at.After(at) {
			at = outage.at
		}
		switch {
		case k.inventory == nil, p.query.In(k.inventory):
		case !at.After(now):
			if due == nil || p.at.Before(due.at) {
				due = p
			}
		case next.IsZero(), at.Before(next):
			next = at
		}
	}
	if due != nil {
		due.cancel = cancel
	}
	return due, next
}

// attempt pulls one image and records the result. It returns the pause before the pull of any other image.
func (k *Keeper) attempt(ctx context.Context, p *pull) time.Duration {
	if team := p.asked.GetTeam(); team != "" {
		ctx = rpc.WithTeams(ctx, []string{team})
	}
	ctx = exec.WithEarlyUnpack(ctx, p.asked.GetUnpacksEarly())
	err := k.runtime.PullSpare(ctx, p.asked.GetImage(), p.service, p.asked.GetRegistryAuth())
	pause, isNewFault := k.record(p, err, ctx.Err() != nil)
	if isNewFault {
		k.log.LogAttrs(ctx, slog.LevelWarn, "pulling a spare image failed, will retry", slog.String("image", p.asked.GetImage()), slog.Any("err", err))
	}
	return pause
}

// record stores the result of an attempt.
func (k *Keeper) record(p *pull, err error, cancelled bool) (pause time.Duration, isNewFault bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p.cancel = nil
	hadFault := p.err != nil
	yields := errors.Is(err, exec.ErrTaskPulls) || errors.Is(err, exec.ErrSpareYielded)
	if yields && !hadFault && time.Since(p.askedAt) > patience {
		p.err = fmt.Errorf("the pulls of tasks have come first for %v", patience)
		wait.Notify(k.faultsChanged)
	}
	switch {
	case cancelled:
		return 0, false
	case errors.Is(err, exec.ErrTaskPulls), errors.Is(err, exec.ErrUnavailable):
		return busyPause, false
	case errors.Is(err, exec.ErrSpareYielded): // the download starts again, so it must not follow each pull of a task
		return backoff.First, false
	case errors.Is(err, exec.ErrNoRoom): // the runtime does not ask the registry until there is room
		p.retry = retry{at: time.Now().Add(listPeriod), err: err}
	case errors.Is(err, exec.ErrRegistryUnreachable):
		if k.outages[p.registry] == nil {
			k.outages[p.registry] = &retry{}
		}
		k.outages[p.registry].backOff(err)
		p.at, p.err = time.Now(), err // the other images of the registry come first
	default:
		delete(k.outages, p.registry)
		p.backOff(err) // also after a success: the inventory is not new yet, and another program may keep removing the image
	}
	wait.Notify(k.faultsChanged)
	return 0, p.err != nil && !hadFault
}
