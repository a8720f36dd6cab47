package control

import (
	"context"
	"path"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/control/teams"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

var _ rpc.TeamServer = (*Server)(nil)

// ForTeams returns the server for a call by the user of some teams. It has the same handlers. But its Config has no CA, and
// its state, its nodes and its events have only the objects of the teams. A new field of Config is missing there.
func (s *Server) ForTeams(ctx context.Context, names []string, isChange bool) (any, error) {
	return s.forTeams(ctx, names, isChange)
}

func (s *Server) forTeams(ctx context.Context, names []string, isChange bool) (*Server, error) {
	for _, name := range names {
		if team := s.snapshot().TeamByName(name); isChange && team != nil {
			if err := s.teamRates.Wait(ctx, team.GetSpec()); err != nil {
				return nil, err
			}
		}
	}
	db := s.cfg.DB.ForTeams(names)
	cfg := Config{
		Self: s.cfg.Self, DB: db, Group: s.cfg.Group, Events: events.Scoped{Reader: s.cfg.Events, Snapshot: db.Snapshot},
		ResolveImage: s.cfg.ResolveImage, ImagePlatforms: s.cfg.ImagePlatforms, FindImage: s.cfg.FindImage, VerifyIdentities: s.cfg.VerifyIdentities,
		RecordUse: s.cfg.RecordUse,
	}
	if s.cfg.CallNode != nil {
		cfg.CallNode = func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request, response proto.Message) error {
			if network, is := response.(*localv1.CheckNetworkResponse); is {
				var err error
				network.Faults, err = s.keptPorts.Faults(node, func() ([]string, error) { return s.sharedNetworkFaults(ctx, node) })
				return err
			}
			if err := (teams.NodeScope{Snapshot: db.Snapshot()}).Check(kind, request); err != nil {
				return err
			}
			err := s.cfg.CallNode(ctx, node, kind, request, response)
			teams.NodeScope{Snapshot: db.Snapshot()}.Filter(response)
			return err
		}
	}
	if s.cfg.OpenNode != nil {
		cfg.OpenNode = func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request proto.Message) (nodes.Stream, error) {
			if err := (teams.NodeScope{Snapshot: db.Snapshot()}).Check(kind, request); err != nil {
				return nil, err
			}
			return s.cfg.OpenNode(ctx, node, kind, request)
		}
	}
	scoped := newServer(cfg, s.engine)
	scoped.ensureServiceCA = s.ensureServiceCA
	return scoped, nil
}

// sharedCheckTimeout limits a network check whose result several callers get, so none of them may cancel it.
const sharedCheckTimeout = 4 * time.Second

// sharedNetworkFaults returns the faults of a node's network, or none if it does not answer.
func (s *Server) sharedNetworkFaults(ctx context.Context, node id.ID) ([]string, error) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), sharedCheckTimeout)
	defer stop()
	answer := &localv1.CheckNetworkResponse{}
	if errdefs.IsFailedPrecondition(s.cfg.CallNode(ctx, node, dispatchv1.StreamKind_STREAM_KIND_CHECK_NETWORK, &localv1.CheckNetworkRequest{}, answer)) {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "the node has not answered") // its own text can name objects of others
	}
	return answer.GetFaults(), nil
}

// TeamOwns reports whether ref is a name of the team, or the id of one of its objects.
func (s *Server) TeamOwns(team, ref string) bool {
	snap := s.snapshot().ForTeams([]string{team})
	name, _, _ := strings.Cut(path.Base(ref), ".") // of NODE/VOLUME and SERVICE.SLOT
	x, _ := id.Parse(ref)
	return snap.InScope(name) || snap.Service(x) != nil || snap.Task(x) != nil || snap.File(x) != nil || snap.InScope(snap.Network(x).GetSpec().GetName())
}
