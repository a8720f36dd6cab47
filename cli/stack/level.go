package stack

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// checkLevel adds a fault for each setting that the swarm cannot run yet. The check of the request would refuse these
// settings too, but without their lines.
func (s source) checkLevel(ctx context.Context, api *conn.Conn) error {
	for _, svc := range s.Services {
		needs := featurelevel.Needs(&controlv1.UpdateServiceRequest{Spec: svc.Spec, Template: svc.Template, Canaries: svc.Canaries})
		for _, need := range slices.CompactFunc(needs, func(a, b featurelevel.Need) bool { return a.Title == b.Title }) {
			text, err := levelFault(ctx, api, need.Title, need.Level)
			if err != nil {
				return err
			}
			if text != "" {
				s.Faults = append(s.Faults, stackspec.Fault{Path: svc.Path, Text: text})
			}
		}
	}
	return nil
}

// levelFault returns the text of the fault for a setting, or "" if the swarm has the level of the setting.
func levelFault(ctx context.Context, api *conn.Conn, setting string, level uint32) (string, error) {
	err := conn.NeedFeatureLevel(ctx, api, setting, level)
	if errdefs.IsFailedPrecondition(err) {
		return err.Error() + "; " + rpc.FeatureLevelHint, nil
	}
	return "", err
}
