package released

import (
	"context"
	"time"

	"github.com/skep-project/skep/manager/control"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A stoppedClock is a manager at the time at which a release wrote its files. ctl compares certificates and tokens with the
// time in the answer, and those in the files expire.
type stoppedClock struct {
	*control.Server
	at time.Time
}

func (c stoppedClock) ListNodes(ctx context.Context, q *controlv1.ListNodesRequest) (*controlv1.ListNodesResponse, error) {
	resp, err := c.Server.ListNodes(ctx, q)
	if err == nil {
		resp.Clock = c.at.UnixNano()
	}
	return resp, err
}

func (c stoppedClock) GetNode(ctx context.Context, q *controlv1.GetNodeRequest) (*controlv1.GetNodeResponse, error) {
	resp, err := c.Server.GetNode(ctx, q)
	if err == nil {
		resp.Clock = c.at.UnixNano()
	}
	return resp, err
}

func (c stoppedClock) ListTokens(ctx context.Context, q *controlv1.ListTokensRequest) (*controlv1.ListTokensResponse, error) {
	resp, err := c.Server.ListTokens(ctx, q)
	if err == nil {
		resp.Now = c.at.UnixNano()
	}
	return resp, err
}

func (c stoppedClock) GetToken(ctx context.Context, q *controlv1.GetTokenRequest) (*controlv1.GetTokenResponse, error) {
	resp, err := c.Server.GetToken(ctx, q)
	if err == nil {
		resp.Now = c.at.UnixNano()
	}
	return resp, err
}
