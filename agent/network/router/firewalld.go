package router

import (
	"context"
	"log/slog"

	"github.com/skep-project/skep/agent/network/firewalld"
	"github.com/skep-project/skep/agent/network/netns"
)

// A firewalldKeeper keeps the link to the router in its zone of firewalld.
type firewalldKeeper struct {
	firewalld.Keeper
	// logged is the last error that was logged, or empty after a success.
	logged string
	// upgraded is true if the table of firewalld has none of the rules that version 0.3 has put there.
	upgraded bool
}

func newFirewalldKeeper(cfg Config) firewalldKeeper {
	return firewalldKeeper{Keeper: firewalld.Keeper{Link: firewalld.RouterLink(cfg.RunDir)}}
}

// passFirewalld lets the packets of containers pass firewalld. Avoid can run meanwhile, because firewalld answers only when its
// reload has ended. It fails only if it cannot enter the host's namespace.
func (r *Router) passFirewalld(ctx context.Context) error {
	k := &r.firewalld
	k.Beside = r.beside
	return netns.Do(r.cfg.HostNamespace, func() error {
		err := k.Pass(ctx)
		if err == nil && !k.upgraded { // only now do containers work without these rules
			err = routerException.RemoveFromFirewalld()
			k.upgraded = err == nil
		}
		r.logFirewalld(ctx, err)
		return nil
	})
}

// logFirewalld logs each failure once. The next comparison tries again.
func (r *Router) logFirewalld(ctx context.Context, err error) {
	k := &r.firewalld
	if err == nil {
		k.logged = ""
	} else if err.Error() != k.logged && ctx.Err() == nil {
		k.logged = err.Error()
		r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot configure firewalld, so containers may not reach other machines; will retry", slog.Any("err", err))
	}
}

// releaseFirewalld takes the link out of its zone. A failure is only logged, so that a node can leave while firewalld hangs.
func (r *Router) releaseFirewalld(ctx context.Context) {
	if err := netns.Do(r.cfg.HostNamespace, func() error { return r.firewalld.Release(ctx) }); err != nil {
		r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "firewalld keeps the settings for containers until its next reload", slog.Any("err", err))
	}
}

// RemoveZone deletes the permanent zone and policy of firewalld. They outlast [Router.Remove], because firewalld would need a
// reload to load them again.
func (r *Router) RemoveZone() error { return r.firewalld.Link.RemoveFiles(firewalld.ConfigDir) }
