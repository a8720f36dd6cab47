package stats

import (
	"context"

	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	roles = 3 // one for each modelv1.Role
	calls = 2 // enroll and renew
)

const (
	enroll = 0
	renew  = 1
)

// Authority returns next with its certificate requests counted.
func (c *Counters) Authority(next cav1.AuthorityServer) cav1.AuthorityServer {
	return authority{AuthorityServer: next, counters: c}
}

type authority struct {
	cav1.AuthorityServer
	counters *Counters
}

// Enroll forwards an enrollment and counts its result.
func (a authority) Enroll(ctx context.Context, req *cav1.EnrollRequest) (*cav1.EnrollResponse, error) {
	resp, err := a.AuthorityServer.Enroll(ctx, req)
	a.counters.certificate(enroll, resp.GetIssued().GetRole(), err)
	return resp, err
}

// Renew forwards a renewal and counts its result.
func (a authority) Renew(ctx context.Context, req *cav1.RenewRequest) (*cav1.RenewResponse, error) {
	resp, err := a.AuthorityServer.Renew(ctx, req)
	a.counters.certificate(renew, resp.GetIssued().GetRole(), err)
	return resp, err
}

func (c *Counters) certificate(call int, role modelv1.Role, err error) {
	switch {
	case err != nil:
		c.refused[call].Inc()
	case role > 0 && role < roles:
		c.issued[role].Inc()
	}
}
