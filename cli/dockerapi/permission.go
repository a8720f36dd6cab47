package dockerapi

import (
	"context"
	"net/http"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// A change is a request that changes the swarm or uses a container. The server checks the role before it reads the body, so
// a program with few permissions cannot make it decode and compare a large one.
type change struct {
	need rpcv1.Need
	// attempt makes the call without data. The managers refuse it for the role and record the refusal.
	attempt func(ctx context.Context, api controlv1.ControlClient) error
}

// changes lists the changes by their routes. The other routes read no body, or are for every role.
var changes = map[string]change{
	"POST /swarm/update":      {rpcv1.Need_NEED_ADMIN, unary(controlv1.ControlClient.UpdateCluster)},
	"POST /nodes/{id}/update": {rpcv1.Need_NEED_ADMIN, unary(controlv1.ControlClient.UpdateNode)},
	"DELETE /nodes/{id}":      {rpcv1.Need_NEED_ADMIN, unary(controlv1.ControlClient.RemoveNode)},

	"POST /services/create":      {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.CreateService)},
	"POST /services/{id}/update": {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.UpdateService)},
	"DELETE /services/{id}":      {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.RemoveService)},
	"POST /networks/create":      {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.CreateNetwork)},
	"POST /networks/prune":       {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.RemoveNetwork)},
	"DELETE /networks/{id}":      {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.RemoveNetwork)},
	"POST /secrets/create":       {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.CreateSecret)},
	"POST /secrets/{id}/update":  {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.UpdateSecret)},
	"DELETE /secrets/{id}":       {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.RemoveSecret)},
	"POST /configs/create":       {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.CreateConfig)},
	"POST /configs/{id}/update":  {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.UpdateConfig)},
	"DELETE /configs/{id}":       {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.RemoveConfig)},
	"POST /volumes/create":       {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.CreateVolume)},
	"POST /volumes/prune":        {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.RemoveVolume)},
	"PUT /volumes/{name...}":     {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.UpdateClusterVolume)},
	"DELETE /volumes/{name...}":  {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.RemoveVolume)},
	"POST /images/create":        {rpcv1.Need_NEED_OPERATE, unary(controlv1.ControlClient.ResolveImage)},

	"POST /containers/{id}/exec":   {rpcv1.Need_NEED_EXEC, stream(controlv1.ControlClient.Exec)},
	"POST /exec/{id}/start":        {rpcv1.Need_NEED_EXEC, stream(controlv1.ControlClient.Exec)},
	"POST /exec/{id}/resize":       {rpcv1.Need_NEED_EXEC, stream(controlv1.ControlClient.Exec)},
	"PUT /containers/{id}/archive": {rpcv1.Need_NEED_EXEC, stream(controlv1.ControlClient.CopyTo)},
}

// unary returns an attempt to call a method.
func unary[Q, A any](method func(controlv1.ControlClient, context.Context, *Q, ...grpc.CallOption) (*A, error)) func(context.Context, controlv1.ControlClient) error {
	return func(ctx context.Context, api controlv1.ControlClient) error {
		_, err := method(api, ctx, new(Q))
		return err
	}
}

// stream returns an attempt to call a method with a stream.
func stream[Q, A any](method func(controlv1.ControlClient, context.Context, ...grpc.CallOption) (grpc.BidiStreamingClient[Q, A], error)) func(context.Context, controlv1.ControlClient) error {
	return func(ctx context.Context, api controlv1.ControlClient) error {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		s, err := method(api, ctx)
		if err == nil {
			_ = s.Send(new(Q)) // Recv returns the reason
			_, err = s.Recv()
		}
		return err
	}
}

// checked returns the handler of a route, which refuses a change that the role does not permit before it reads the body.
func (s *Server) checked(route string, next http.Handler) http.Handler {
	c, isChange := changes[route]
	if !isChange {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.permits(c.need) {
			writeError(w, s.refuseChange(r.Context(), c))
			return
		}
		body, ok := r.Body.(timedBody)
		if !ok || c.need == rpcv1.Need_NEED_EXEC { // the body is small, and the request can last for days
			next.ServeHTTP(w, r)
			return
		}
		select {
		case s.bodies <- struct{}{}:
			defer func() { <-s.bodies }()
			body.start()
			next.ServeHTTP(w, r)
		case <-r.Context().Done():
			writeError(w, rpc.Errorf(errdefs.ErrUnavailable, "the server is stopping"))
		}
	})
}

// refuseChange returns the managers' refusal. They record the attempt.
func (s *Server) refuseChange(ctx context.Context, c change) error {
	if err := c.attempt(ctx, s.api); err != nil {
		return err
	}
	return rpc.Errorf(errdefs.ErrPermissionDenied, "the role %s does not permit this request", rpc.RoleName(s.role))
}
