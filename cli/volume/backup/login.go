package backup

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/sealed"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// readLogin returns the text of --login-file, which is empty only without that flag.
func (r *repository) readLogin(c *cli.Context) (login sealed.Secret, err error) {
	file := c.String("login-file")
	switch {
	case !c.IsSet("login-file"):
		return login, nil
	case c.IsSet("login"):
		return login, iostreams.UsageError("--login cannot be used with --login-file")
	case file == "":
		return login, iostreams.UsageError("--login-file: want a FILE")
	case file == "-" && c.String("key-file") == "-":
		return login, iostreams.UsageError("--login-file and --key-file cannot both read standard input")
	}
	text, err := r.api.Streams().ReadText(file, backupspec.MaxLogin)
	if err != nil {
		return login, err
	}
	switch values, err := backupspec.ParseLogin(string(text), r.location); {
	case err != nil:
		return login, iostreams.UsageError("--login-file %s: %v", file, err)
	case len(values) == 0:
		return login, iostreams.UsageError("--login-file %s: want at least one line NAME=VALUE", file)
	}
	return sealed.NewSecret(text), nil
}

// loginName returns the name of the secret in which the scheduled job has the credentials of --login-file.
func (r *repository) loginName() string { return r.name + backupspec.JobSuffix + "-login" }

// useLogin stores the login. If its secret has other data, the login gets a name for a trial, so that the job keeps its credentials
// until the new ones have opened the repository. The password keeps viewers from testing guesses against that name.
func (r *repository) useLogin(ctx context.Context, password, login sealed.Secret) error {
	mac := hmac.New(sha256.New, password.Reveal())
	mac.Write(login.Reveal())
	trial := fmt.Sprintf("%s-%.4x", r.loginName(), mac.Sum(nil))
	r.login, r.spareLogins = login, []string{trial} // an interrupted command can have left it
	err := r.useLoginAs(ctx, r.loginName())
	if errdefs.IsAlreadyExists(err) {
		return r.useLoginAs(ctx, trial)
	}
	return err
}

// useLoginAs gives the tasks of the command the login in a secret with the name. It returns ErrAlreadyExists if that has other data.
func (r *repository) useLoginAs(ctx context.Context, name string) error {
	err := r.createSecret(ctx, name, r.login)
	if err == nil {
		r.spareLogins = append(r.spareLogins, name)
	} else if errdefs.IsAlreadyExists(err) {
		if same, failure := conn.SecretHas(ctx, r.api, name, r.login); same || failure != nil {
			err = failure
		}
	}
	if err == nil {
		setSecret(r.access, backupspec.LoginFile, name)
	}
	return err
}

// endTrial gives the login its lasting name, after the scheduled job has got it under the name of a trial.
func (r *repository) endTrial(ctx context.Context) error {
	name, trial := r.loginName(), backupspec.SecretAt(r.access, backupspec.LoginFile).GetName()
	if r.login.IsZero() || trial == name {
		return nil
	}
	_, err := conn.ChangeInTime(ctx, r.api, controlv1.ControlClient.RemoveSecret, &controlv1.RemoveSecretRequest{RequestId: conn.RequestID(), Ref: name})
	if err == nil || errdefs.IsNotFound(err) {
		err = r.useLoginAs(ctx, name)
	}
	if err == nil {
		err = r.updateJob(ctx, r.name+backupspec.JobSuffix, func(job *controlv1.ServiceView) error {
			if backupspec.SecretAt(job.GetTemplate(), backupspec.LoginFile).GetName() == trial {
				setSecret(job.GetTemplate(), backupspec.LoginFile, name)
			}
			return nil
		})
	}
	if err != nil {
		return fmt.Errorf("the job has the new credentials in secret %s, and not in %s: %w", trial, name, err)
	}
	return nil
}
