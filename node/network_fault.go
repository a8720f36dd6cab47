package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

// networkCheckPeriod is the time between two checks of a host that cannot connect containers to
// networks. An operator may have installed what is missing.
const networkCheckPeriod = time.Minute

// reportNetworkFault reports why this host cannot connect containers to networks, and an empty reason
// when it can again. It returns when check returns nil or ctx ends.
func reportNetworkFault(ctx context.Context, check func(context.Context) error, report func(reason string), log *slog.Logger) {
	for last := ""; ; wait.Sleep(ctx, networkCheckPeriod) {
		err := check(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			if last != "" {
				log.LogAttrs(ctx, slog.LevelInfo, "this host can connect containers to networks now")
				report("")
			}
			return
		case err.Error() != last:
			last = err.Error()
			log.LogAttrs(ctx, slog.LevelWarn, "this host cannot connect containers to networks", slog.Any("err", err))
			report(last)
		}
	}
}
