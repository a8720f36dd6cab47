package control

import (
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// setSpelling stores how a client of Docker's API wrote the settings of svc. Requests of other clients have no spelling, and
// leave the stored one as it is.
func setSpelling(svc *modelv1.Service, spelling []byte) error {
	if len(spelling) > clusterspec.MaxSpelling {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: the spelling of its settings takes %d bytes: at most %d", svc.GetSpec().GetName(), len(spelling), clusterspec.MaxSpelling)
	}
	if len(spelling) > 0 {
		svc.DockerSpelling = spelling
	}
	return nil
}
