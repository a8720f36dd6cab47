package server

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/action"
	"github.com/skep-project/skep/cli/ui/view"
	"github.com/skep-project/skep/internal/rpc"
)

// A finder returns the target of an action, and whether it exists.
type finder func(view.Request) (action.Target, bool)

// targets has the finder for each path of actions.
var targets = map[string]finder{
	"/services/{ref}/{action}": func(r view.Request) (action.Target, bool) {
		v := r.Swarm.Service(r.Ref)
		return action.Target{Service: v}, v != nil
	},
	"/nodes/{ref}/{action}": func(r view.Request) (action.Target, bool) {
		n := r.Swarm.Node(r.Ref)
		return action.Target{Node: n, HasFloatingAddresses: len(r.Swarm.FloatingAddresses) > 0}, n != nil
	},
	"/balance": func(view.Request) (action.Target, bool) { return action.Target{}, true },
}

// action returns a handler that finds the action of a path and passes it to next, if the viewer may use it.
func (s *Server) action(find finder, next func(http.ResponseWriter, *http.Request, view.Request, view.Offer)) handler {
	return func(w http.ResponseWriter, r *http.Request, req view.Request) {
		target, found := find(req)
		switch a := action.Named(target, path.Base(r.URL.Path)); {
		case !found || a == nil:
			write(w, r, view.NotFound(req, "such service, node or action"))
		case !req.Permits(a, target):
			p := view.Outcome(req, "Your role does not permit this.", "An admin can create a user with another role: ctl user create", view.TargetPath(target))
			p.Status = http.StatusForbidden
			write(w, r, p)
		default:
			next(w, r, req, view.Offer{Action: a, Target: target})
		}
	}
}

// offer shows the form of an action. The script asks again with the parameter "number" while the user types.
func (s *Server) offer(w http.ResponseWriter, r *http.Request, req view.Request, o view.Offer) {
	if !slices.Contains(action.Offered(o.Target), o.Action) {
		write(w, r, view.Outcome(req, "This does not apply now.", "Its page shows what you can do.", view.TargetPath(o.Target)))
		return
	}
	if n, err := strconv.ParseUint(req.Query.Get("number"), 10, 64); err == nil {
		o.Target.Number = &n
	}
	write(w, r, s.form(r, req, o))
}

// planTime limits how long a form waits for the effects that the managers find.
const planTime = 3 * time.Second

func (s *Server) form(r *http.Request, req view.Request, o view.Offer) *view.Page {
	ctx, stop := context.WithTimeout(r.Context(), planTime)
	defer stop()
	var err error
	if o.Plan, err = o.Action.Plan(ctx, s.Control, o.Target); err != nil {
		o.Plan, o.Problem = action.Plan{Question: "The effects are not known."}, problem(err)
	}
	o.RequestID = conn.RequestID()
	return view.Form(req, o)
}

// maxForm limits the body of a request in bytes. A larger one is refused.
const maxForm = 4 << 10

// change makes the change of a form. If that fails, it shows the form again, for the target as it is now.
func (s *Server) change(w http.ResponseWriter, r *http.Request, req view.Request, o view.Offer) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	var warnings []string
	form, err := readForm(r, o)
	if err == nil {
		o.Target.Number = &form.Number // for the next attempt
		// A second click cancels the request of the first one, which must not end its call halfway.
		warnings, err = o.Action.Do(context.WithoutCancel(r.Context()), s.Control, o.Target, form)
	}
	back := view.TargetPath(o.Target)
	if o.Action.Dangerous { // the target is gone
		back = "/"
	}
	switch {
	case err != nil:
		o.Problem = problem(err)
		p := s.form(r, req, o)
		p.Status = status(err)
		write(w, r, p)
	case len(warnings) > 0:
		write(w, r, view.Outcome(req, "The change is made, with a warning.", "Warning: "+strings.Join(warnings, "; ")+".", back))
	default:
		http.Redirect(w, r, back, http.StatusSeeOther)
	}
}

func readForm(r *http.Request, o view.Offer) (action.Form, error) {
	if err := r.ParseForm(); err != nil {
		return action.Form{}, rpc.Errorf(errdefs.ErrInvalidArgument, "read the form: %v", err)
	}
	if name := o.Target.Name(); o.Action.Dangerous && strings.TrimSpace(r.PostForm.Get("name")) != name {
		return action.Form{}, rpc.Errorf(errdefs.ErrInvalidArgument, "nothing was changed, because the name that you typed is not %s", name)
	}
	return parseForm(r.PostForm)
}

func parseForm(values url.Values) (f action.Form, err error) {
	var errs [3]error
	f.RequestID, errs[0] = hex.DecodeString(values.Get("request"))
	f.Version, errs[1] = strconv.ParseUint(values.Get("version"), 10, 64)
	f.Number, errs[2] = strconv.ParseUint(values.Get("number"), 10, 64)
	switch {
	case errors.Join(errs[:2]...) != nil, len(f.RequestID) != len(conn.RequestID()):
		return f, rpc.Errorf(errdefs.ErrInvalidArgument, "nothing was changed, because the form is incomplete")
	case errs[2] != nil:
		return f, rpc.Errorf(errdefs.ErrInvalidArgument, "nothing was changed, because %q is no whole number from 0 on", values.Get("number"))
	}
	return f, nil
}

func isConflict(err error) bool { return errdefs.IsConflict(err) || errdefs.IsAborted(err) }

// problem returns an error and its hint as sentences.
func problem(err error) string {
	if isConflict(err) {
		return "Nothing was changed, because it has changed since this form was opened. Check the effects, and confirm again."
	}
	text := formatter.Title(err.Error()) + "."
	if hint := rpc.HintOf(err); hint != "" {
		text += fmt.Sprintf(" Hint: %s.", hint)
	}
	return text
}

func status(err error) int {
	switch {
	case isConflict(err):
		return http.StatusConflict
	case errdefs.IsPermissionDenied(err):
		return http.StatusForbidden
	case errdefs.IsUnavailable(err):
		return http.StatusServiceUnavailable
	}
	return http.StatusBadRequest
}
