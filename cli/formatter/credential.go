package formatter

import (
	"cmp"
	"math"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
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

// LockedOut returns the function that reports whether a root rotation or a recovery has ended the certificate of a user in the list.
func LockedOut(list *controlv1.ListUsersResponse) func(*modelv1.User) bool {
	ids := map[string]bool{}
	for _, x := range list.GetLockedOut() {
		ids[string(x)] = true
	}
	return func(u *modelv1.User) bool { return ids[string(u.GetId())] }
}

// UserEnd returns when the certificate or the login of a user ends, in Unix nanoseconds.
func UserEnd(u *modelv1.User) int64 {
	return min(u.GetCurrent().GetNotAfter(), cmp.Or(u.GetLogin().GetEndsAt(), math.MaxInt64))
}
