package workload

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/spiffe/go-spiffe/v2/bundle/jwtbundle"
	spiffev1 "github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"golang.org/x/net/netutil"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/identityspec"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// These limit what one container can take from its node. Further connections and calls wait, and larger messages are refused.
const (
	maxConnections = 16
	maxCalls       = 16 // of a connection
	maxMessage     = 64 << 10
	callRate       = rate.Limit(200) // a second
)

const (
	// tokenRate and tokenBurst limit the tokens that a manager signs for one task. Further requests are refused.
	tokenRate, tokenBurst = rate.Limit(1), 20
	// maxCachedTokens limits the audiences whose tokens a task keeps. Beyond it, the task forgets all.
	maxCachedTokens = 32
)

// serve serves the socket of the task until the caller calls stop. Without a socket, the files still work.
func (t *task) serve() (stop func()) {
	l, err := t.listen()
	if err != nil {
		t.log.Error("opening the socket for the Workload API failed, the task has only its files", slog.Any("err", err))
		return func() {}
	}
	server := grpc.NewServer(grpc.MaxConcurrentStreams(maxCalls), grpc.MaxRecvMsgSize(maxMessage), grpc.MaxHeaderListSize(maxMessage),
		grpc.ConnectionTimeout(signTimeout), grpc.WaitForHandlers(true))
	spiffev1.RegisterSpiffeWorkloadAPIServer(server, api{task: t})
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(netutil.LimitListener(l, maxConnections)) }) // it ends with Stop
	return func() { server.Stop(); serving.Wait() }
}

func (t *task) listen() (net.Listener, error) {
	if t.cfg.Listen != nil {
		return t.cfg.Listen(filepath.Join(t.Files(t.id), identityspec.Socket))
	}
	dir, err := os.Open(t.dir) // the container does not see it
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	path := fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), identityspec.Socket) // short enough for a socket with any Config.Dir
	_ = os.Remove(path)                                                       // a former daemon can have died here
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false) // its path ends with dir
	// Whoever can connect gets the key, so the socket is open to those who can read its file.
	s := t.view().state
	mode := os.FileMode(identityspec.KeyMode(s.GetSettings()) & 0o444)
	if err = own(path, s.GetOwners().GetKeyUid(), s.GetOwners().GetKeyGid(), mode|mode>>1); err == nil {
		err = os.Rename(path, filepath.Join(t.Files(t.id), identityspec.Socket))
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// api is the Workload API of one task.
//
// Source: SPIFFE's standards "Workload API" and "Workload Endpoint".
type api struct {
	spiffev1.UnimplementedSpiffeWorkloadAPIServer
	task *task
}

func refuse(kind error, format string, args ...any) error {
	return errgrpc.ToGRPCf(kind, format, args...)
}

// accept returns the task at this moment. The header proves that no program was tricked into the call.
func (a api) accept(ctx context.Context) (view, error) {
	if !slices.Equal(metadata.ValueFromIncomingContext(ctx, "workload.spiffe.io"), []string{"true"}) {
		return view{}, refuse(errdefs.ErrInvalidArgument, "the header workload.spiffe.io is missing")
	}
	if err := a.task.callLimit.Wait(ctx); err != nil {
		return view{}, refuse(errdefs.ErrResourceExhausted, "the task has reached its limit of %v calls a second", callRate)
	}
	v := a.task.view()
	if v.state.GetCurrent() == nil {
		return v, refuse(errdefs.ErrUnavailable, "the task has no certificate yet")
	}
	return v, nil
}

// follow sends the answer now and after each change.
func follow[M any, P interface {
	*M
	proto.Message
}](a api, stream grpc.ServerStreamingServer[M], answer func(*workloadv1.TaskState) (P, error)) error {
	var sent P
	for {
		v, err := a.accept(stream.Context())
		if err != nil {
			return err
		}
		next, err := answer(v.state)
		if err == nil && !proto.Equal(next, sent) {
			sent, err = next, stream.Send(next)
		}
		if err != nil {
			return err
		}
		select {
		case <-stream.Context().Done():
			return stream.Context().Err()
		case <-v.changed:
		}
	}
}

func spiffeID(s *workloadv1.TaskState) (string, error) {
	leaf, err := x509.ParseCertificate(s.GetCurrent().GetCertificate().GetChain()[0])
	if err != nil || len(leaf.URIs) != 1 {
		return "", refuse(errdefs.ErrInternal, "the certificate of the task is damaged")
	}
	return leaf.URIs[0].String(), nil
}

func rootsOf(s *workloadv1.TaskState) []byte {
	return slices.Concat(serviceca.Distinct(s.GetTrust().GetRoots(), time.Now())...)
}

func domainID(s *workloadv1.TaskState) string { return "spiffe://" + s.GetTrust().GetDomain() }

func (a api) FetchX509SVID(_ *spiffev1.X509SVIDRequest, stream grpc.ServerStreamingServer[spiffev1.X509SVIDResponse]) error {
	return follow(a, stream, func(s *workloadv1.TaskState) (*spiffev1.X509SVIDResponse, error) {
		name, err := spiffeID(s)
		return &spiffev1.X509SVIDResponse{Svids: []*spiffev1.X509SVID{{
			SpiffeId: name, X509Svid: slices.Concat(s.GetCurrent().GetCertificate().GetChain()...), X509SvidKey: s.GetCurrent().GetPrivateKey(), Bundle: rootsOf(s),
		}}}, err
	})
}

func (a api) FetchX509Bundles(_ *spiffev1.X509BundlesRequest, stream grpc.ServerStreamingServer[spiffev1.X509BundlesResponse]) error {
	return follow(a, stream, func(s *workloadv1.TaskState) (*spiffev1.X509BundlesResponse, error) {
		return &spiffev1.X509BundlesResponse{Bundles: map[string][]byte{domainID(s): rootsOf(s)}}, nil
	})
}

func (a api) FetchJWTBundles(_ *spiffev1.JWTBundlesRequest, stream grpc.ServerStreamingServer[spiffev1.JWTBundlesResponse]) error {
	return follow(a, stream, func(s *workloadv1.TaskState) (*spiffev1.JWTBundlesResponse, error) {
		keys, err := serviceca.KeySet(s.GetTrust(), serviceca.ForSPIFFE, time.Now())
		return &spiffev1.JWTBundlesResponse{Bundles: map[string][]byte{domainID(s): keys}}, err
	})
}

func (a api) FetchJWTSVID(ctx context.Context, req *spiffev1.JWTSVIDRequest) (*spiffev1.JWTSVIDResponse, error) {
	v, err := a.accept(ctx)
	if err != nil {
		return nil, err
	}
	name, err := spiffeID(v.state)
	switch wrong := identityspec.CheckAudience(req.GetAudience()); {
	case err != nil:
		return nil, err
	case wrong != nil:
		return nil, refuse(errdefs.ErrInvalidArgument, "%v", wrong)
	case req.GetSpiffeId() != "" && req.GetSpiffeId() != name:
		return nil, refuse(errdefs.ErrPermissionDenied, "the task has only the identity %s", name)
	}
	token, err := a.task.token(ctx, req.GetAudience(), v.state.GetTrust().GetNumber())
	if err != nil {
		return nil, refuse(errdefs.ErrUnavailable, "ask a manager for a token: %v", err)
	}
	return &spiffev1.JWTSVIDResponse{Svids: []*spiffev1.JWTSVID{{SpiffeId: name, Svid: token}}}, nil
}

type cachedToken struct {
	text     string
	signedAt time.Time
}

// isYounger is false after the clock was set back, because the age is then unknown.
func (c cachedToken) isYounger(limit time.Duration) bool {
	age := time.Since(c.signedAt)
	return age >= 0 && age < limit
}

// token returns a token with at least half of its life left, or without a manager one that is still valid. number is that of the
// trust bundle.
func (t *task) token(ctx context.Context, audience []string, number uint64) (string, error) {
	key, now := fmt.Sprint(number, " ", strings.Join(audience, " ")), time.Now().Round(0) // the wall clock
	t.mu.Lock()
	cached := t.tokens[key]
	t.mu.Unlock()
	if cached.isYounger(identityspec.TokenLife / 2) {
		return cached.text, nil
	}
	text, err := t.signToken(ctx, audience)
	if err != nil && cached.isYounger(identityspec.TokenLife-signTimeout) {
		return cached.text, nil
	} else if err != nil {
		return "", err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.tokens == nil || len(t.tokens) >= maxCachedTokens {
		t.tokens = map[string]cachedToken{}
	}
	t.tokens[key] = cachedToken{text, now}
	return text, nil
}

func (t *task) signToken(ctx context.Context, audience []string) (string, error) {
	if !t.tokenLimit.Allow() {
		return "", fmt.Errorf("the task has reached its limit of %v new token a second", tokenRate)
	}
	ctx, stop := context.WithTimeout(ctx, signTimeout)
	defer stop()
	resp, err := t.cfg.Sign(ctx, &workloadv1.SignRequest{Task: t.id.Bytes(), Audience: audience})
	return resp.GetToken(), err
}

func (a api) ValidateJWTSVID(ctx context.Context, req *spiffev1.ValidateJWTSVIDRequest) (*spiffev1.ValidateJWTSVIDResponse, error) {
	v, err := a.accept(ctx)
	if err != nil {
		return nil, err
	}
	if req.GetAudience() == "" {
		return nil, refuse(errdefs.ErrInvalidArgument, "the audience is missing")
	}
	keys, err := tokenBundle(v.state)
	if err != nil {
		return nil, refuse(errdefs.ErrInternal, "%v", err)
	}
	token, err := jwtsvid.ParseAndValidate(req.GetSvid(), keys, []string{req.GetAudience()})
	if err != nil {
		return nil, refuse(errdefs.ErrInvalidArgument, "%v", err)
	}
	claims, err := structpb.NewStruct(token.Claims)
	return &spiffev1.ValidateJWTSVIDResponse{SpiffeId: token.ID.String(), Claims: claims}, err
}

func tokenBundle(s *workloadv1.TaskState) (*jwtbundle.Bundle, error) {
	domain, err := spiffeid.TrustDomainFromString(s.GetTrust().GetDomain())
	keys, keysErr := serviceca.KeySet(s.GetTrust(), serviceca.ForSPIFFE, time.Now())
	if err := errors.Join(err, keysErr); err != nil {
		return nil, err
	}
	return jwtbundle.Parse(domain, keys)
}
