package rpc

import (
	"context"
	"slices"

	"google.golang.org/grpc/metadata"
)

// A requestHeader is a header that clients and managers of this project add to a call.
type requestHeader int

const (
	// headerStale requests a stale read, see Stale.
	headerStale requestHeader = iota
	// headerForwarded marks a call that a manager forwards to the leader.
	headerForwarded
	// headerCaller contains the original caller of a forwarded call, see callerHeader.
	headerCaller
)

var requestHeaders = [...]string{
	headerStale:     "skep-stale",
	headerForwarded: "skep-forwarded",
	headerCaller:    "skep-caller-bin",
}

// RequestHeaders returns the names of all headers that clients and managers of this project can
// add to a call. The tests in integration/security send each of them as every kind of
// caller.
func RequestHeaders() []string { return slices.Clone(requestHeaders[:]) }

// add returns ctx for a call with this header. No other function sets headers of calls.
func (h requestHeader) add(ctx context.Context, value string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, requestHeaders[h], value)
}

// values returns the values of this header in a received call.
func (h requestHeader) values(ctx context.Context) []string {
	return metadata.ValueFromIncomingContext(ctx, requestHeaders[h])
}

// WarningHeader is the header in which the answers to Init and Join have warnings for the operator.
const WarningHeader = "skep-warning"
