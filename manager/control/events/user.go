package events

import (
	"cmp"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func userEntry(x id.ID, u *modelv1.User) Entry {
	return Entry{Event: &controlv1.Event{Type: TypeUser, Id: x.Bytes(), Name: u.GetName()}}
}

// user adds the events of a changed user. A new certificate counts as an update.
func (eb *eventBuilder) user(x id.ID, old, u *modelv1.User) {
	switch {
	case old == nil && u == nil: // created and removed at the same index
	case old == nil:
		attributes := map[string]string{"role": userRole(u), "by": u.GetCreatedBy(), "expires": expires(u)}
		if len(u.GetSecrets()) > 0 {
			attributes["secrets"] = strings.Join(u.GetSecrets(), " ")
		}
		eb.add(userEntry(x, u), "create", "", attributes)
	case u == nil:
		eb.add(userEntry(x, old), "remove", "", map[string]string{"role": userRole(old)})
	default:
		attributes := make(map[string]string)
		addChange(attributes, "role", userRole(old), userRole(u))
		addChange(attributes, "ttl", time.Duration(old.GetTtl()).String(), time.Duration(u.GetTtl()).String())
		addChange(attributes, "generation", decimal(old.GetCurrent().GetGeneration()), decimal(u.GetCurrent().GetGeneration()))
		addChange(attributes, "expires", expires(old), expires(u))
		if len(attributes) > 0 {
			eb.add(userEntry(x, u), "update", "", attributes)
		}
	}
}

// issuer adds the events of a changed issuer, but not for its fetched keys. The audit trail has the details.
func (eb *eventBuilder) issuer(x id.ID, old, i *modelv1.Issuer) {
	e := Entry{Event: &controlv1.Event{Type: TypeIssuer, Id: x.Bytes(), Name: cmp.Or(i, old).GetSpec().GetName()}}
	switch {
	case old == nil && i == nil: // created and removed at the same index
	case old == nil:
		eb.add(e, "create", "", nil)
	case i == nil:
		eb.add(e, "remove", "", nil)
	case !proto.Equal(&modelv1.Issuer{Spec: old.GetSpec(), Rules: old.GetRules()}, &modelv1.Issuer{Spec: i.GetSpec(), Rules: i.GetRules()}):
		eb.add(e, "update", "", nil)
	}
}

func userRole(u *modelv1.User) string { return enumText(u.GetRole().String(), "USER_ROLE_") }

// expires returns the end of the user's newest certificate, or "" if the user has none.
func expires(u *modelv1.User) string {
	if u.GetCurrent() == nil {
		return ""
	}
	return time.Unix(0, u.GetCurrent().GetNotAfter()).UTC().Format(time.RFC3339)
}
