package backup

import (
	"context"
	"strings"

	"github.com/skep-project/skep/cli/conn"
)

// A Replaced is the response of ReplaceVolumes or UseVolume.
type Replaced interface {
	GetAwaited() string
	GetKept() []string
	GetWarnings() []string
}

// Replace repeats a request that replaces volumes until it has finished. It prints what the managers wait for, and where the former
// data stays.
func Replace[Q any, R Replaced](ctx context.Context, api *conn.Conn, method conn.Method[Q, R], req Q) (R, error) {
	s := api.Streams()
	api.Waiting("the volumes to be replaced")
	for awaited := ""; ; {
		resp, err := conn.Change(ctx, api, method, req)
		switch {
		case err != nil:
			return resp, err
		case resp.GetAwaited() == "":
			s.Warnings(resp.GetWarnings())
			for _, kept := range resp.GetKept() {
				node, _, _ := strings.Cut(kept, "/")
				s.Info("The copy that node %s had stays as %s.", node, kept)
			}
			return resp, nil
		case resp.GetAwaited() != awaited:
			awaited = resp.GetAwaited()
			s.Info("Waiting for %s.", awaited)
		}
		if err := api.Pause(ctx); err != nil {
			return resp, err
		}
	}
}
