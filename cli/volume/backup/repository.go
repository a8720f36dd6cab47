package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var (
	// validName leaves room for the suffixes of jobs and secrets.
	validName = lazy.Regexp(`^[a-zA-Z0-9][\w-]{0,38}$`)
	// validKey accepts only what a shell passes unchanged to openssl, for a restore without Skep.
	validKey = lazy.Regexp(`^[!-~]{32,512}$`)
)

const (
	// maxKeyFile limits the bytes that are read of a key file.
	maxKeyFile = 4096
	// The name of the secret with the password has minChecksum to maxChecksum bytes of a checksum. If all these names have other
	// data, the command fails.
	minChecksum = 4
	maxChecksum = 6
)

// A repository has the backups of one job.
type repository struct {
	api            *conn.Conn
	name, location string
	// access is the template of a task that can open the repository.
	access *modelv1.TaskTemplate
	// jobs are all services with the backup image, as they were at the start of the command.
	jobs []*controlv1.ServiceView
	// ownSecret is the name of the secret that the command has stored, or "".
	ownSecret string
	// login has the text of --login-file, or is empty.
	login sealed.Secret
	// spareLogins are the secrets of --login-file that close removes.
	spareLogins []string
}

func repositoryFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "repository", Usage: "the backups are below `LOCATION`, such as s3:HOST/BUCKET or rest:https://HOST"},
		&cli.StringFlag{Name: "login", Usage: "the `SECRET` with the credentials of the store, as lines NAME=VALUE"},
		&cli.StringFlag{Name: "login-file", TakesFile: true, Usage: "like --login, but store the credentials in `FILE` as the secret NAME-backup-login"},
		&cli.StringFlag{Name: "key-file", TakesFile: true, Usage: "the key that encrypts the backups is in `FILE`"},
		&cli.StringFlag{Name: "name", Usage: "the repository is LOCATION/`NAME`, and its job NAME-backup", DefaultText: "the first volume"},
	}
}

// openRepository returns the repository that the flags describe, or else that of the job of the volumes. The caller closes it.
func openRepository(ctx context.Context, c *cli.Context, api *conn.Conn) (*repository, error) {
	r := &repository{api: api, name: cmp.Or(c.String("name"), c.Args().First())}
	if !c.IsSet("repository") && !c.IsSet("key-file") && !c.IsSet("login") && !c.IsSet("login-file") {
		if err := r.readJobs(ctx); err != nil {
			return nil, err
		}
		return r, r.useJobOf(c.Args().Slice(), c.String("name"))
	}
	password, err := r.readFlags(c)
	if err != nil {
		return nil, err
	}
	login, err := r.readLogin(c)
	if err != nil {
		return nil, err
	}
	if err := r.readJobs(ctx); err != nil {
		return nil, err
	}
	if err := r.useSecrets(ctx, c, password, login); err != nil {
		r.close(ctx)
		return nil, err
	}
	return r, nil
}

// readFlags sets the location, and returns the password.
func (r *repository) readFlags(c *cli.Context) (password sealed.Secret, err error) {
	switch {
	case c.String("repository") == "" || c.String("key-file") == "":
		return password, iostreams.WithHint(iostreams.UsageError("%s: want both --repository and --key-file", iostreams.CommandPath(c.Command.HelpName)),
			`they go together with --login or --login-file; "ctl secret rotate" changes only the credentials`)
	case !validName().MatchString(r.name):
		return password, iostreams.WithHint(iostreams.UsageError("name %.60q: want at most 39 letters, digits, _ and -", r.name), "choose one with --name")
	}
	r.location = strings.TrimRight(c.String("repository"), "/") + "/" + r.name
	if err := backupspec.CheckRepository(r.location); err != nil {
		return password, iostreams.UsageError("%v", err)
	}
	text, err := r.api.Streams().ReadText(c.String("key-file"), maxKeyFile)
	if err != nil {
		return password, err
	}
	key := bytes.TrimSpace(text)
	if !validKey().Match(key) {
		return password, iostreams.WithHint(iostreams.UsageError("--key-file %s: want one line of 32 to 512 characters without spaces", c.String("key-file")),
			"for a new repository, create one with: openssl rand -hex 32")
	}
	return backupspec.Password(sealed.NewSecret(key), r.name), nil
}

func (r *repository) readJobs(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, conn.AnswerTimeout)
	defer stop()
	services, err := conn.ListServices(ctx, r.api, nil)
	r.jobs = slices.DeleteFunc(services, func(v *controlv1.ServiceView) bool {
		return !backupspec.HasImage(v.GetTemplate()) || v.GetService().GetRemoving()
	})
	return err
}

// scheduledJob returns the job that saves to the repository, or nil.
func (r *repository) scheduledJob() *controlv1.ServiceView {
	return r.jobNamed(r.name + backupspec.JobSuffix)
}

func (r *repository) jobNamed(name string) *controlv1.ServiceView {
	for _, v := range r.jobs {
		if nameOf(v) == name {
			return v
		}
	}
	return nil
}

// useJobOf takes the location and the secrets from the job with the name. Without a name, that is the only job which saves the first
// of the volumes that has a job.
func (r *repository) useJobOf(volumes []string, name string) error {
	var names []string
	var volume string
	for _, volume = range volumes {
		for _, v := range r.jobs {
			its := strings.TrimSuffix(nameOf(v), backupspec.JobSuffix)
			if isSaving(v) && (name == its || name == "" && sourcesOf(v.GetTemplate())[volume] == volume) {
				r.name, r.location, r.access, names = its, backupspec.TaskOf(v.GetTemplate()).Repository, v.GetTemplate(), append(names, its)
			}
		}
		if len(names) > 0 {
			break
		}
	}
	switch {
	case len(names) > 1:
		return iostreams.WithHint(iostreams.UsageError("volume %s has %d backup jobs", volume, len(names)), "choose one: --name "+strings.Join(names, ", --name "))
	case len(names) == 0:
		return iostreams.WithHint(rpc.Errorf(errdefs.ErrNotFound, "no backup job found for %s", r.name), "name the backups with --repository, --login-file and --key-file")
	}
	return nil
}

// useSecrets stores the password, and the login unless that is empty.
func (r *repository) useSecrets(ctx context.Context, c *cli.Context, password, login sealed.Secret) error {
	name, err := r.storePassword(ctx, password)
	if err != nil {
		return err
	}
	r.setAccess(c, name)
	if login.IsZero() {
		return nil
	}
	return r.useLogin(ctx, password, login)
}

// storePassword returns the name of a secret that has the password. The name ends with a checksum of the password, so that a wrong
// key never replaces the right one. If a secret with that name has other data, the checksum gets longer. That secret stays as it is,
// because it can be the only key of another repository.
func (r *repository) storePassword(ctx context.Context, password sealed.Secret) (name string, err error) {
	sum := sha256.Sum256(password.Reveal())
	for size := minChecksum; size <= maxChecksum; size++ {
		name = fmt.Sprintf("%s%s-key-%x", r.name, backupspec.JobSuffix, sum[:size])
		r.ownSecret = name // an interrupted request can have created it
		if err := r.createSecret(ctx, name, password); !errdefs.IsAlreadyExists(err) {
			return name, err
		}
		r.ownSecret = ""
		if same, err := conn.SecretHas(ctx, r.api, name, password); same || err != nil {
			return name, err
		}
	}
	return "", refuse("if no backup needs it, remove it with: ctl secret rm "+name, "store the key: secret %s has other data", name)
}

func (r *repository) createSecret(ctx context.Context, name string, data sealed.Secret) error {
	_, err := conn.ChangeInTime(ctx, r.api, controlv1.ControlClient.CreateSecret,
		&controlv1.CreateSecretRequest{RequestId: conn.RequestID(), Spec: &modelv1.FileSpec{Name: name}, Data: data.Reveal()})
	return err
}

// setAccess names the secrets of the flags. Without --login, the login of the job stays, but it never goes to another location.
func (r *repository) setAccess(c *cli.Context, passwordSecret string) {
	r.ownSecret = passwordSecret
	r.access = templateLike(r.scheduledJob().GetTemplate())
	setSecret(r.access, backupspec.PasswordFile, r.ownSecret)
	if c.IsSet("login") || backupspec.TaskOf(r.access).Repository != r.location {
		setSecret(r.access, backupspec.LoginFile, c.String("login"))
	}
}

// explainForeignLogin gives a refusal of a job the hint for the case that the job belongs to a team, and its login does not.
func (r *repository) explainForeignLogin(ctx context.Context, refusal error) error {
	login := backupspec.SecretAt(r.access, backupspec.LoginFile).GetName()
	if login == "" || rpc.HintOf(refusal) == "" { // the managers have accepted the job
		return refusal
	}
	teams, _ := conn.ListTeamsWithoutUse(ctx, r.api) // without them, the refusal keeps its own hint
	for _, v := range teams {
		if team := v.GetTeam().GetSpec(); teamspec.Owns(team, r.name+backupspec.JobSuffix) && !teamspec.Owns(team, login) {
			return iostreams.WithHint(refusal, fmt.Sprintf("give --login a secret of team %s, which its operators can read; "+
				"or, as an admin, keep the job and its login outside the team with --name NAME", team.GetName()))
		}
	}
	return refusal
}

// close removes the secrets of the command, unless a job uses them.
func (r *repository) close(ctx context.Context) {
	ctx, stop := cleanupContext(ctx)
	defer stop()
	for _, name := range append(r.spareLogins, r.ownSecret) {
		if name != "" { // the managers refuse it while a job needs the secret
			_, _ = conn.Change(ctx, r.api, controlv1.ControlClient.RemoveSecret, &controlv1.RemoveSecretRequest{RequestId: conn.RequestID(), Ref: name})
		}
	}
}
