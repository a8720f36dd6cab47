package swarm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/sealed"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// trialLogin has new credentials until a manager has uploaded a backup with them, while [backupspec.SwarmLogin] keeps the
	// previous ones.
	trialLogin = backupspec.SwarmLogin + ".new"
	// undoTimeout limits each step that undoes a change, also after an interrupt.
	undoTimeout = 10 * time.Second
)

// readLogin returns the text of the file that a flag names, and its credentials.
func readLogin(s *iostreams.Streams, c *cli.Context, flag string) (sealed.Secret, backupspec.S3Login, error) {
	if c.String(flag) == "" {
		return sealed.Secret{}, backupspec.S3Login{}, iostreams.UsageError("--%s: want a FILE", flag)
	}
	text, err := s.ReadText(c.String(flag), backupspec.MaxLogin)
	if err != nil {
		return sealed.Secret{}, backupspec.S3Login{}, err
	}
	login, err := backupspec.ParseS3Login(text)
	if err != nil {
		return sealed.Secret{}, login, iostreams.UsageError("--%s %s: %v", flag, c.String(flag), err)
	}
	return sealed.NewSecret(text), login, nil
}

// A loginFile stores the credentials of --backup-login-file. It never changes the secret that the schedule names, so the swarm has
// a complete login wherever the command ends. The methods of a nil loginFile do nothing.
type loginFile struct {
	text sealed.Secret
	// created has the secrets that the command has tried to create.
	created []string
}

// readLoginFile returns nil without the flag.
func readLoginFile(s *iostreams.Streams, c *cli.Context) (*loginFile, error) {
	if !c.IsSet("backup-login-file") {
		return nil, nil
	}
	text, _, err := readLogin(s, c, "backup-login-file")
	return &loginFile{text: text}, err
}

// stage stores the credentials beside those of the present schedule, and names their secret in the next schedule.
func (l *loginFile) stage(ctx context.Context, api *conn.Conn, present, next *modelv1.BackupSchedule) error {
	if l == nil {
		return nil
	}
	api.Waiting("the swarm to store the credentials")
	next.Login = backupspec.SwarmLogin
	if present.GetLogin() == backupspec.SwarmLogin {
		if same, err := conn.SecretHas(ctx, api, backupspec.SwarmLogin, l.text); same || err != nil {
			return err
		}
		next.Login = trialLogin
	}
	// A secret that an earlier command has left is not rotated, because a service that uses it would get the credentials.
	if err := removeSecret(ctx, api, next.GetLogin()); err != nil {
		return err
	}
	l.created = append(l.created, next.GetLogin())
	_, err := conn.Change(ctx, api, controlv1.ControlClient.CreateSecret,
		&controlv1.CreateSecretRequest{RequestId: conn.RequestID(), Spec: &modelv1.FileSpec{Name: next.GetLogin()}, Data: l.text.Reveal()})
	return err
}

// settle follows the update from before to now. It waits for the upload, and then moves the credentials of a trial to
// [backupspec.SwarmLogin]. If a swarm that had a bucket cannot upload with the new settings, it gets its previous schedule back.
func (l *loginFile) settle(ctx context.Context, api *conn.Conn, before, now *modelv1.Cluster) error {
	previous, tried := before.GetSpec().GetBackup(), now.GetSpec().GetBackup()
	status, err := awaitUpload(ctx, api, now)
	if err != nil && previous.GetRepository() != "" && !proto.Equal(previous, tried) {
		return undoSchedule(ctx, api, tried, previous, err)
	}
	if err == nil && tried.GetLogin() == trialLogin {
		final := proto.CloneOf(tried)
		if err := l.stage(ctx, api, tried, final); err != nil {
			return err
		}
		if now, err = replaceSchedule(ctx, api, tried, final); err != nil {
			return err
		}
		status, err = awaitUpload(ctx, api, now)
	}
	l.created = append(l.created, trialLogin) // an interrupted command can have left it
	return reportUpload(api, tried, status, err)
}

// undoSchedule returns to the previous schedule, and explains that with the cause.
func undoSchedule(ctx context.Context, api *conn.Conn, tried, previous *modelv1.BackupSchedule, cause error) error {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer stop()
	if _, err := replaceSchedule(ctx, api, tried, previous); err != nil {
		api.Streams().Warn(fmt.Sprintf("the swarm still has the new settings for backups (%v); its previous credentials are in secret %s", err, previous.GetLogin()))
		return cause
	}
	api.Streams().Warn("the swarm keeps its previous credentials and settings for backups")
	return cause
}

// replaceSchedule replaces the schedule old, unless another command has changed it.
func replaceSchedule(ctx context.Context, api *conn.Conn, old, next *modelv1.BackupSchedule) (*modelv1.Cluster, error) {
	for try := 1; ; try++ {
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
		if err != nil {
			return nil, err
		}
		spec := proto.CloneOf(resp.GetCluster().GetSpec())
		if !proto.Equal(spec.GetBackup(), old) {
			return nil, errors.New("another command has changed the settings for backups")
		}
		spec.Backup = next
		updated, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateCluster,
			&controlv1.UpdateClusterRequest{RequestId: conn.RequestID(), Version: resp.GetCluster().GetMeta().GetVersion(), Spec: spec})
		if !conn.RetriesConflict(err, try) {
			return updated.GetCluster(), err
		}
	}
}

// close removes the secrets of the command that the schedule does not name.
func (l *loginFile) close(ctx context.Context, api *conn.Conn) {
	if l == nil || len(l.created) == 0 {
		return
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer stop()
	resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	for _, name := range l.created {
		if err == nil && name != resp.GetCluster().GetSpec().GetBackup().GetLogin() {
			_ = removeSecret(ctx, api, name) // the next command removes a secret that is left
		}
	}
}

// removeSecret removes a secret if it exists.
func removeSecret(ctx context.Context, api *conn.Conn, name string) error {
	_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveSecret, &controlv1.RemoveSecretRequest{RequestId: conn.RequestID(), Ref: name})
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}
