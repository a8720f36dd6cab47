package workload

import (
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/identityspec"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// The functions in this file decide what a task needs. They compare times of the node's wall clock, which also runs while the
// host is suspended.

// isFixed reports whether a task keeps its certificate, because its program cannot read another one.
func isFixed(s *workloadv1.TaskState) bool { return s.GetSettings().GetExpiry() != 0 }

// isTrusted reports whether a task has a certificate that its peers trust.
func isTrusted(s *workloadv1.TaskState, now time.Time) bool {
	return serviceca.Contains(serviceca.Trusted(s.GetTrust().GetRoots(), now), s.GetCurrent().GetCertificate().GetRoot())
}

// takesCertificate reports whether a renewal includes the certificate.
func takesCertificate(s *workloadv1.TaskState) bool { return !isFixed(s) || s.GetCurrent() == nil }

// needsRenewal reports whether a task needs a manager now. After the clock was set back, the age of its certificate is unknown.
func needsRenewal(s *workloadv1.TaskState, now time.Time) bool {
	isDue := s.GetRenewAt() != 0 && (s.GetRenewAt() <= now.UnixNano() || now.UnixNano() < s.GetRenewedAt())
	return isDue || s.GetRenewedFor() != s.GetTrust().GetNumber() || takesCertificate(s) && !isTrusted(s, now)
}

// nextRenewal returns TaskState.renew_at after a renewal at now. roll is in [0, 1).
func nextRenewal(s *workloadv1.TaskState, now time.Time, roll float64) int64 {
	life := time.Duration(s.GetCurrent().GetCertificate().GetLifetime())
	switch hasTokens := identityspec.CountFileTokens(s.GetSettings()) > 0; {
	case isFixed(s) && !hasTokens:
		return 0
	case isFixed(s), hasTokens && life > identityspec.FileTokenLife:
		life = identityspec.FileTokenLife
	}
	return ca.RenewAt(now, now.Add(life), roll).UnixNano()
}

// lastFifth returns the time from which a credential has a fifth of its life left. No renewal is planned later.
func lastFifth(c *workloadv1.Credential) time.Time {
	return time.Unix(0, c.GetEndsAt()-c.GetCertificate().GetLifetime()/5)
}

func needsReserve(s *workloadv1.TaskState, now time.Time) bool {
	return s.GetReserve() != nil && !now.Before(lastFifth(s.GetCurrent()))
}

// maxPause is the longest time between two looks at a task, and between two attempts. It limits how late a task notices a jump
// of the clock, and the end of a root.
const maxPause = time.Minute

// nextLook returns the time until a task can need something. retries are the times of attempts that wait.
func nextLook(s *workloadv1.TaskState, now time.Time, retries ...time.Time) time.Duration {
	pause := maxPause
	for _, at := range append(retries, time.Unix(0, s.GetRenewAt()), lastFifth(s.GetCurrent())) {
		if at.After(now) {
			pause = min(pause, at.Sub(now))
		}
	}
	return pause
}
