package formatter

import (
	"cmp"
	"math"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TokenStatus returns "active", "revoked", "used" or "expired".
func TokenStatus(t *modelv1.JoinToken, now time.Time) string {
	switch {
	case t.GetEnd() == modelv1.TokenEnd_TOKEN_END_REVOKED:
		return "revoked"
	case t.GetEnd() == modelv1.TokenEnd_TOKEN_END_USED_UP:
		return "used"
	case t.GetEnd() != 0 || !now.Before(time.Unix(0, t.GetExpiresAt())):
		return "expired"
	}
	return "active"
}

// UserEnd returns when the certificate or the login of a user ends, in Unix nanoseconds.
func UserEnd(u *modelv1.User) int64 {
	return min(u.GetCurrent().GetNotAfter(), cmp.Or(u.GetLogin().GetEndsAt(), math.MaxInt64))
}
