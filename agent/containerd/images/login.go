package images

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
)

// withLogin calls ask with one login for the image ref after the other, until the registry does not deny it. Logins expire, and
// a public image needs none. It returns the errors of pullError; if the registry denies all logins, that of the first. The
// failure of a credential helper counts as the denial of its login.
func (s *Store) withLogin(ctx context.Context, ref string, ofService credentials, ask func(credentials) error) error {
	var denied error
	for creds, err := range s.logins(ctx, ref, ofService) {
		switch {
		case err != nil && ctx.Err() != nil:
			return err
		case err != nil && denied != nil:
			denied = fmt.Errorf("%w; %w", denied, err)
			continue
		case err != nil:
			denied = err
			continue
		}
		if err = ask(creds); err == nil {
			return nil
		}
		err = pullError(ref, creds, err)
		switch {
		case denied != nil && creds.host == "" && errors.As(err, new(missingError)): // some registries hide private images
			return denied
		case !isDenial(err):
			return err
		case denied == nil:
			denied = err
		case creds.helper != "" && creds.host != "":
			denied = fmt.Errorf("%w; the login from the credential helper %s of the node is refused too", denied, creds.helper)
		}
	}
	return denied
}

// logins yields the login of the service, that of the node, and last no login. It skips those that do not exist, and asks
// the credential helper only when its turn comes.
func (s *Store) logins(ctx context.Context, ref string, ofService credentials) iter.Seq2[credentials, error] {
	return func(yield func(credentials, error) bool) {
		if ofService.host != "" && !yield(ofService, nil) {
			return
		}
		ofNode, err := s.nodeLogin(ctx, ref)
		if yield(ofNode, err) && (err != nil || ofNode.host != "") {
			yield(credentials{}, nil)
		}
	}
}

// isDenial reports whether another login can cure err. Some registries answer an expired token with the status 400.
func isDenial(err error) bool {
	status, _ := errors.AsType[statusError](err)
	return errors.As(err, new(refusalError)) || status.code == http.StatusBadRequest
}
