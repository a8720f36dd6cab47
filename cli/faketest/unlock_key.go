package faketest

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// unlockKeys contains the unlock keys between which a rotation alternates.
var unlockKeys = []string{
	string(sealed.FormatUnlockKey(sealed.NewSecret(make([]byte, sealed.KeyBytes))).Reveal()),
	string(sealed.FormatUnlockKey(sealed.NewSecret([]byte("the second key of a swarm 32 byt"))).Reveal()),
}

// GetUnlockKey implements the Control service. It returns a key if autolock is on.
func (s *Swarm) GetUnlockKey(context.Context, *controlv1.GetUnlockKeyRequest) (*controlv1.GetUnlockKeyResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.Cluster.GetCluster().GetSpec().GetAutolock() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "autolock is off: the swarm has no unlock key"),
			"enable it with: ctl swarm update --autolock=true")
	}
	n := s.Cluster.GetCluster().GetUnlockNumber()
	resp := &controlv1.GetUnlockKeyResponse{UnlockKey: unlockKeys[n%2], Number: n + 1, Behind: []string{"dev02"}}
	if s.UnsavedKeys != nil {
		resp.Unsaved = s.UnsavedKeys()
	}
	return resp, nil
}

// RotateUnlockKey implements the Control service. It switches to the other key.
func (s *Swarm) RotateUnlockKey(context.Context, *controlv1.RotateUnlockKeyRequest) (*controlv1.RotateUnlockKeyResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Cluster.Cluster.UnlockNumber++
	n := s.Cluster.GetCluster().GetUnlockNumber()
	return &controlv1.RotateUnlockKeyResponse{UnlockKey: unlockKeys[n%2], Number: n + 1}, nil
}
