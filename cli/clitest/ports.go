package clitest

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/networks"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// confirmPorts is the step of the leader that asks the nodes whether they have closed ports. Each ready node has.
func (s *Swarm) confirmPorts(ctx context.Context) error {
	return networks.ConfirmPorts(ctx, s.DB, func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, request, response proto.Message) error {
		answer := response.(*dispatchv1.CheckPortsResponse)
		for _, ports := range request.(*dispatchv1.CheckPortsRequest).GetConfirm() {
			answer.Confirmed = append(answer.Confirmed, ports.GetService())
		}
		return nil
	})
}
