package rpc

import (
	"fmt"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
)

// loginHint is the hint of RefuseEndedLogin. Clients recognise the refusal by it, so it must not change.
const loginHint = "log in again: ctl login"

// RefuseEndedLogin returns the error for a certificate of a login that the managers do not accept. The cure is the same for
// every reason: its time, a removal, or a root rotation.
func RefuseEndedLogin(who ca.UserIdentity) error {
	return Refuse(Errorf(errdefs.ErrUnauthenticated, "the login %s has ended", who.Name), loginHint)
}

// IsEndedLogin reports whether err is a result of RefuseEndedLogin.
func IsEndedLogin(err error) bool { return HintOf(err) == loginHint }

// roleHint says how a user gets a role. flags are those for the role, such as "--role viewer".
func roleHint(who ca.UserIdentity, flags string) string {
	if who.IsLogin() {
		return fmt.Sprintf("ask an admin for a rule that gives it (ctl issuer allow --claim NAME=VALUE %s ISSUER), and log in again", flags)
	}
	return fmt.Sprintf("ask an admin for a user who has it: ctl user create NAME %s -o FILE", flags)
}
