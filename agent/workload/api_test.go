package workload_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	spiffev1 "github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/skep-project/skep/agent/workload/workloadtest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (n *node) dialer() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return n.socket.Load().DialContext(ctx) })
}

// client attaches the task, and returns go-spiffe's client for its socket. The caller must close it.
func (n *node) client() *workloadapi.Client {
	n.Helper()
	n.must(n.attach(n.Context()))
	c, err := workloadapi.New(n.Context(), workloadapi.WithAddr("unix:///spiffe.sock"), workloadapi.WithDialOptions(n.dialer()))
	n.must(err)
	return c
}

func TestGoSpiffeFollowsRenewalsRotationsAndRestartsOfTheDaemon(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{}, func(n *node) {
		c := n.client()
		defer c.Close()
		source, err := workloadapi.NewX509Source(n.Context(), workloadapi.WithClient(c))
		n.must(err)
		defer source.Close()
		for minute := range 6 * 60 {
			switch minute {
			case 100:
				n.stop()
				n.startDaemon()
			case 200, 300:
				n.SetTrust(n.managers.Rotate(minute == 300))
			}
			n.pass(time.Minute)
			svid, err := source.GetX509SVID()
			n.must(err)
			if name, _, err := x509svid.Verify(svid.Certificates, source); err != nil || name.String() != workloadtest.SpiffeID || !svid.Certificates[0].Equal(n.leaf()) {
				n.Fatalf("minute %d: the socket gives %v (%v), want the certificate in the files", minute, name, err)
			}
		}
		if bundles, err := c.FetchX509Bundles(n.Context()); err != nil || !bundles.Has(domain) {
			n.Errorf("the bundles are %v (%v)", bundles, err)
		}
	})
}

func TestATokenIsValidOnlyForItsAudienceAndItsTime(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{}, func(n *node) {
		c, ctx := n.client(), n.Context()
		defer c.Close()
		token, err := c.FetchJWTSVID(ctx, jwtsvid.Params{Audience: "vault"})
		n.must(err)
		keys, err := c.FetchJWTBundles(ctx)
		n.must(err)
		accepts := func(audience string) bool {
			_, own := jwtsvid.ParseAndValidate(token.Marshal(), keys, []string{audience})
			_, ofNode := c.ValidateJWTSVID(ctx, token.Marshal(), audience)
			if (own == nil) != (ofNode == nil) {
				n.Errorf("go-spiffe says %v, and the node %v", own, ofNode)
			}
			return own == nil
		}
		if token.ID.String() != workloadtest.SpiffeID || !accepts("vault") || accepts("other") {
			n.Errorf("the token of %v is not accepted by just its audience", token.ID)
		}
		n.managers.SetDown(true)
		n.pass(9 * time.Minute)
		if again, err := c.FetchJWTSVID(ctx, jwtsvid.Params{Audience: "vault"}); err != nil || again.Marshal() != token.Marshal() {
			n.Errorf("without managers, the valid token is not repeated: %v", err)
		}
		n.pass(3 * time.Minute)
		if _, err := c.FetchJWTSVID(ctx, jwtsvid.Params{Audience: "vault"}); status.Code(err) != codes.Unavailable || accepts("vault") {
			n.Errorf("after its end, the token is accepted or given: %v", err)
		}
	})
}

func TestTheSocketRefusesOtherNamesFloodsAndCallsWithoutItsHeader(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{}, func(n *node) {
		c, ctx := n.client(), n.Context()
		defer c.Close()
		for params, want := range map[*jwtsvid.Params]codes.Code{
			{Audience: "vault", Subject: spiffeid.RequireFromPath(domain, "/service/db")}: codes.PermissionDenied,
			{Audience: strings.Repeat("a", 256)}:                                          codes.InvalidArgument,
			{Audience: strings.Repeat("a", 1<<20)}:                                        codes.ResourceExhausted,
		} {
			if _, err := c.FetchJWTSVID(ctx, *params); status.Code(err) != want {
				n.Errorf("a token for %.20s: %v, want %v", params.Audience, err, want)
			}
		}
		for i := range 100 {
			_, _ = c.FetchJWTSVID(ctx, jwtsvid.Params{Audience: fmt.Sprint(i)})
		}
		if requests := n.managers.Requests(); requests != 1+20 {
			n.Errorf("%d requests have reached the managers, want the certificate and 20 tokens", requests)
		}
		began := time.Now()
		for range 600 {
			_, _ = c.ValidateJWTSVID(ctx, "no token", "vault")
		}
		if time.Since(began) < 2*time.Second {
			n.Errorf("600 calls were answered in %v of virtual time", time.Since(began))
		}
		conn, err := grpc.NewClient("passthrough:socket", n.dialer(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		n.must(err)
		defer conn.Close()
		stream, err := spiffev1.NewSpiffeWorkloadAPIClient(conn).FetchX509SVID(ctx, &spiffev1.X509SVIDRequest{})
		n.must(err)
		if _, err := stream.Recv(); status.Code(err) != codes.InvalidArgument {
			n.Errorf("a call without the header: %v", err)
		}
	})
}
