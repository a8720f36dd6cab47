package clusterspec

import (
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The intervals between two rotations of the default join tokens.
const (
	// MinTokenRotation leaves enough time to use a displayed token.
	MinTokenRotation     = 10 * time.Minute
	DefaultTokenRotation = 24 * time.Hour
	// NoTokenRotation turns the rotation off. It is a time, so that an operator can set it before the swarm has feature level 7.
	NoTokenRotation = 100 * 365 * 24 * time.Hour
)

// TokenRotation returns the interval at which the leader rotates the default join tokens, or 0 if it does not.
func TokenRotation(c *modelv1.Cluster) time.Duration {
	every := time.Duration(c.GetSpec().GetTokenRotation())
	switch {
	case c.GetSpec().GetNoStandingTokens() || every >= NoTokenRotation:
		return 0
	case every == 0 && featurelevel.OfCluster(c) >= featurelevel.Seventh:
		return DefaultTokenRotation
	}
	return every
}

// NextTokenRotation returns the log time of the next rotation in nanoseconds, or 0 if none is planned. A restore begins a new
// interval, because the nodes return with the tokens that it prints.
func NextTokenRotation(c *modelv1.Cluster) int64 {
	if TokenRotation(c) == 0 || c.GetTokensRotatedAt() == 0 {
		return 0
	}
	return max(c.GetTokensRotatedAt(), c.GetHistoryAt()) + int64(TokenRotation(c))
}
