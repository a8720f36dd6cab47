package clitest

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// interceptor stands between the connection and the real handlers. It records the calls, and lets a test break them.
type interceptor struct {
	interceptMu sync.Mutex // guards the fields below; it is not held while a hook runs
	calls       []call
	failures    map[string][]error
	onRequest   []func(context.Context, proto.Message) error
	onAnswer    []func(proto.Message) error
}

type call struct {
	method  string
	request proto.Message
}

// Fail lets the next calls of a method, such as "CreateService", fail with the errors before the server sees them. A nil error lets a call pass.
func (i *interceptor) Fail(method string, errs ...error) {
	i.interceptMu.Lock()
	defer i.interceptMu.Unlock()
	if i.failures == nil {
		i.failures = map[string][]error{}
	}
	i.failures[method] = errs
}

// Calls returns the names of the methods that were called since ForgetCalls, in order.
func (i *interceptor) Calls() (methods []string) {
	i.interceptMu.Lock()
	defer i.interceptMu.Unlock()
	for _, c := range i.calls {
		methods = append(methods, c.method)
	}
	return methods
}

// ForgetCalls empties the lists of Calls and Requests.
func (i *interceptor) ForgetCalls() {
	i.interceptMu.Lock()
	defer i.interceptMu.Unlock()
	i.calls = nil
}

// Requests returns the requests of one type since ForgetCalls, in order. Of a stream, it has only the first message.
func Requests[T proto.Message](s *Swarm) (requests []T) {
	s.interceptMu.Lock()
	defer s.interceptMu.Unlock()
	for _, c := range s.calls {
		if request, is := c.request.(T); is {
			requests = append(requests, request)
		}
	}
	return requests
}

// OnRequest calls hook before the server handles a request of its type. The hook may change the swarm, or wait until ctx ends. If it
// returns an error, the call fails with it.
func OnRequest[T proto.Message](s *Swarm, hook func(ctx context.Context, request T) error) {
	s.interceptMu.Lock()
	defer s.interceptMu.Unlock()
	s.onRequest = append(s.onRequest, func(ctx context.Context, m proto.Message) error {
		if request, is := m.(T); is {
			return hook(ctx, request)
		}
		return nil
	})
}

// OnAnswer calls hook with a copy of each answer of its type, and sends that copy. If the hook returns an error, the call fails with
// it although the server has handled the request. Edit an answer only to get one that this server never gives.
func OnAnswer[T proto.Message](s *Swarm, hook func(answer T) error) {
	s.interceptMu.Lock()
	defer s.interceptMu.Unlock()
	s.onAnswer = append(s.onAnswer, func(m proto.Message) error {
		if answer, is := m.(T); is {
			return hook(answer)
		}
		return nil
	})
}

func (i *interceptor) receive(ctx context.Context, method string, request proto.Message) error {
	i.interceptMu.Lock()
	i.calls = append(i.calls, call{method, proto.Clone(request)})
	hooks, failures := i.onRequest, i.failures[method]
	if len(failures) > 0 {
		i.failures[method] = failures[1:]
	}
	i.interceptMu.Unlock()
	if len(failures) > 0 && failures[0] != nil {
		return failures[0]
	}
	for _, hook := range hooks {
		if err := hook(ctx, request); err != nil {
			return err
		}
	}
	return nil
}

func (i *interceptor) send(answer proto.Message) (proto.Message, error) {
	i.interceptMu.Lock()
	hooks := i.onAnswer
	i.interceptMu.Unlock()
	if len(hooks) > 0 {
		answer = proto.Clone(answer) // it can share records with the store
	}
	for _, hook := range hooks {
		if err := hook(answer); err != nil {
			return nil, err
		}
	}
	return answer, nil
}

// intercept returns a copy of a service whose requests and answers pass i, behind the checks of the RPC server.
func (i *interceptor) intercept(service *grpc.ServiceDesc) *grpc.ServiceDesc {
	out := *service
	out.Methods, out.Streams = slices.Clone(out.Methods), slices.Clone(out.Streams)
	for n, m := range service.Methods {
		out.Methods[n].Handler = func(impl any, ctx context.Context, decode func(any) error, checks grpc.UnaryServerInterceptor) (any, error) {
			return m.Handler(impl, ctx, decode, func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
				return checks(ctx, request, info, i.unary(m.MethodName, handle))
			})
		}
	}
	for n, m := range service.Streams {
		out.Streams[n].Handler = func(impl any, stream grpc.ServerStream) error {
			return m.Handler(impl, &interceptedStream{ServerStream: stream, interceptor: i, method: m.StreamName})
		}
	}
	return &out
}

func (i *interceptor) unary(method string, handle grpc.UnaryHandler) grpc.UnaryHandler {
	return func(ctx context.Context, request any) (any, error) {
		if err := i.receive(ctx, method, request.(proto.Message)); err != nil {
			return nil, err
		}
		answer, err := handle(ctx, request)
		if err != nil {
			return nil, err
		}
		return i.send(answer.(proto.Message))
	}
}

type interceptedStream struct {
	grpc.ServerStream
	interceptor *interceptor
	method      string
	hasBegun    bool
}

func (s *interceptedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil || s.hasBegun {
		return err
	}
	s.hasBegun = true
	return s.interceptor.receive(s.Context(), s.method, m.(proto.Message))
}

func (s *interceptedStream) SendMsg(m any) error {
	message, isDecoded := m.(proto.Message)
	if !isDecoded { // the manager relays it from a node
		return s.ServerStream.SendMsg(m)
	}
	answer, err := s.interceptor.send(message)
	if err != nil {
		return err
	}
	return s.ServerStream.SendMsg(answer)
}
