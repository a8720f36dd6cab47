package client

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// loginDialTimeout limits the connection to one manager, and loginCallTimeout each call. Then the next manager is tried.
	loginDialTimeout, loginCallTimeout = 3 * time.Second, 15 * time.Second
	// loginPause is the wait before the managers are asked again, after one was busy or had no leader.
	loginPause = 500 * time.Millisecond
)

// ErrOtherRoot means that a server does not prove that it belongs to the swarm of a login address.
var ErrOtherRoot = errors.New("it does not belong to the swarm of this address")

// A Login calls the managers of a login address. It is not safe for concurrent use.
type Login struct {
	// Pin covers the swarm and its current root, or a former one.
	Pin ca.Digest
	// Managers contains addresses, "host:port". The one that answers moves to the front.
	Managers []string
	// Dial opens connections. Nil means a net.Dialer.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Describe returns the id and the issuers of the swarm.
func (l *Login) Describe(ctx context.Context) (resp *controlv1.GetLoginResponse, cluster id.ID, err error) {
	err = l.call(ctx, func(ctx context.Context, api controlv1.ControlClient) (err error) {
		if resp, err = api.GetLogin(ctx, &controlv1.GetLoginRequest{}); err == nil {
			cluster, err = id.FromBytes(resp.GetCluster())
		}
		return err
	})
	return resp, cluster, err
}

// Exchange returns a certificate for key in exchange for an ID token.
func (l *Login) Exchange(ctx context.Context, token sealed.Secret, key *ecdsa.PrivateKey) (issued *controlv1.IssuedUser, err error) {
	csr, err := ca.NewCSR(key)
	if err != nil {
		return nil, err
	}
	err = l.call(ctx, func(ctx context.Context, api controlv1.ControlClient) error {
		resp, err := api.Login(ctx, &controlv1.LoginRequest{Token: string(token.Reveal()), Csr: csr})
		issued = resp.GetIssued()
		return err
	})
	return issued, err
}

type loginCall func(context.Context, controlv1.ControlClient) error

// call tries the managers in turn. It begins again until ctx ends, once a verified one was busy or was lost during the call.
func (l *Login) call(ctx context.Context, do loginCall) error {
	var failed error
	for repeat := false; ; {
		var errs []error
		for i, manager := range l.Managers {
			verified, err := l.callAt(ctx, manager, do)
			if verified && (err == nil || isFinal(err)) {
				l.Managers = slices.Concat(l.Managers[i:], l.Managers[:i])
				return err
			}
			repeat = repeat || verified && (errdefs.IsUnavailable(err) || errdefs.IsResourceExhausted(err) || errdefs.IsAborted(err) || rpc.RefusalOf(err).GetUnknown() != nil)
			errs = append(errs, fmt.Errorf("manager %s: %w", manager, err))
		}
		if failed == nil || ctx.Err() == nil { // a round that was cut short has no better reason
			failed = errors.Join(errs...)
		}
		if !repeat || !wait.Sleep(ctx, loginPause) {
			return fmt.Errorf("login: %w", failed)
		}
	}
}

// callAt makes a call only on a connection whose certificate leads to l.Pin. The chain for that check comes over a connection of its own.
func (l *Login) callAt(ctx context.Context, manager string, do loginCall) (verified bool, err error) {
	var answer *controlv1.GetRootChainResponse
	connected, err := l.callOver(ctx, manager, func(tls.ConnectionState) error { return nil }, func(ctx context.Context, api controlv1.ControlClient) (err error) {
		answer, err = api.GetRootChain(ctx, &controlv1.GetRootChainRequest{Pin: l.Pin[:]})
		return err
	})
	switch {
	case !connected:
		return false, err
	case err != nil: // without its kind and its hint, which anyone can have chosen
		return false, dialError{errors.New(rpc.OneLine(err.Error(), maxForeignText))}
	}
	cluster, _ := id.FromBytes(answer.GetCluster()) // a malformed one fits no pin
	roots, err := ca.FollowRootChain(l.Pin, cluster, answer.GetChain())
	if err != nil {
		return false, fmt.Errorf("%w: %w", ErrOtherRoot, err)
	}
	return l.callOver(ctx, manager, func(state tls.ConnectionState) error { return verifyManager(roots, cluster, state) }, do)
}

// maxForeignText limits the error of a server that is not verified, in bytes. A longer one is cut.
const maxForeignText = 200

func verifyManager(roots *ca.Bundle, cluster id.ID, state tls.ConnectionState) error {
	now := time.Now()
	who, err := roots.Verify(state.PeerCertificates, now)
	switch untimely := errors.Is(err, ca.ErrClock); {
	case err != nil && !untimely:
		return fmt.Errorf("%w: %w", ErrOtherRoot, err)
	case who.Cluster != cluster:
		return ErrOtherRoot
	case who.Role != modelv1.Role_ROLE_MANAGER:
		return fmt.Errorf("node %s answers: %w", who.Node, ErrNotManager)
	case untimely && !now.Before(who.NotBefore):
		return rpc.Refuse(err, rpc.ClockHint)
	}
	return nil
}

// callOver makes a call on a new connection. connected is true if verify has accepted the handshake.
func (l *Login) callOver(ctx context.Context, manager string, verify func(tls.ConnectionState) error, do loginCall) (connected bool, err error) {
	conn, err := l.handshake(ctx, manager, verify)
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.Close() }() // the call has ended
	cc, err := clientOver(conn)
	if err != nil {
		return false, err
	}
	defer func() { _ = cc.Close() }()
	ctx, stop := context.WithTimeout(ctx, loginCallTimeout)
	defer stop()
	return true, do(ctx, controlv1.NewControlClient(cc))
}

func (l *Login) handshake(ctx context.Context, manager string, verify func(tls.ConnectionState) error) (*tls.Conn, error) {
	ctx, stop := context.WithTimeout(ctx, loginDialTimeout)
	defer stop()
	var rejected error
	conn, err := dialTLS(ctx, l.Dial, manager, func(state tls.ConnectionState) error {
		rejected = verify(state)
		return rejected
	})
	if rejected != nil {
		return nil, rejected
	}
	return conn, err
}
