// Package backupspec describes the jobs that back up and restore volumes: their image, arguments, secrets and results. It also has the
// rules for the bucket with the backups of the swarm, whose location and login have the same syntax.
//
// Package cli/volume/backup creates the jobs, agent/containerd/images makes the image, and cli/backuptask runs restic in it.
//
// Invariant: stored services contain the arguments, so a later version reads those of each earlier one.
package backupspec

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Image has restic and "ctl backup-task" as its entrypoint. Each node makes it from its own programs.
const Image = clusterspec.BackupImage

// Restic is the name under which releases ship restic.
const Restic = "skep-restic"

// Command is the hidden command of ctl that runs a [Task].
const Command = "backup-task"

// The paths in the container.
const (
	// CtlFile and ResticFile are the only programs.
	CtlFile    = "/bin/ctl"
	ResticFile = "/bin/restic"
	// CertificateDir has the CA certificates of the host. A config can add a file.
	CertificateDir = "/etc/ssl/certs"
	// TempDir has restic's cache, and the files that it is uploading.
	TempDir = "/tmp"
	// DataDir has each volume below its name. A backup has the same paths.
	DataDir = "/data"
	// PasswordFile has the password of the repository.
	PasswordFile = "/run/secrets/password" //nolint:gosec // only a path
	// LoginFile has the credentials of the store as lines NAME=VALUE. It may be missing.
	LoginFile = "/run/secrets/login"
)

// HasImage reports whether a template has [Image].
func HasImage(t *modelv1.TaskTemplate) bool { return t.GetContainer().GetImage() == Image }

// Password returns the password of the repository with a name: the HMAC-SHA256 of the name, in hexadecimal digits.
func Password(key sealed.Secret, name string) sealed.Secret {
	mac := hmac.New(sha256.New, key.Reveal())
	_, _ = mac.Write([]byte(name)) // a hash returns no error
	return sealed.NewSecret(hex.AppendEncode(nil, mac.Sum(nil)))
}

// A Backup is a complete snapshot of restic.
type Backup struct {
	// ID has 64 hexadecimal digits.
	ID      string    `json:"id"`
	Time    time.Time `json:"time"`
	Volumes []string  `json:"volumes"`
	// Data and History are those of [volumespec.SnapshotReport], and tell whose backup this is. Version 0.3.0 does not record them.
	Data    Data   `json:"data,omitempty"`
	History string `json:"history,omitempty"`
	// Size is the number of bytes in its files.
	Size int64 `json:"size"`
	// HighIDs are those of [volumespec.SnapshotReport].
	HighIDs []uint32 `json:"high_ids,omitempty"`
	// Keep and KeepRevision are the [Retention] of the run that has saved the backup. Version 0.3.0 does not record them.
	Keep         string `json:"keep,omitempty"`
	KeepRevision uint32 `json:"keep_revision,omitempty"`
	// Mismatched has the volumes in whose place the backup has other files, because a command has printed the wrong archive.
	Mismatched []string `json:"mismatched,omitempty"`
	// Accepted has those of the Mismatched volumes that were in [Options.Accepted].
	Accepted []string `json:"accepted,omitempty"`
	// MayHaveCopies is true if one volume can have the files of another. A List with the id of the backup finds that out.
	MayHaveCopies bool `json:"may_have_copies,omitempty"`
}

// WrongVolumes returns the Mismatched volumes that the owner of the job has not accepted.
func (b Backup) WrongVolumes() []string { return without(b.Mismatched, b.Accepted) }

func without(names, unwanted []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(unwanted, name) })
}

// ResultVersion is the [Result.Version] of the tasks of this program.
const ResultVersion = 1

// A Result is the only line that a task prints to standard output, as JSON. Its progress goes to standard error, as text.
type Result struct {
	// Version is for ctl of version 0.4, which treats a result without it as that of an older node.
	Version int `json:"version,omitempty"`
	// Error names the cause of a failure, and Hint the next step.
	Error string `json:"error,omitempty"`
	Hint  string `json:"hint,omitempty"`
	// Backups has those of the repository after Init and List, oldest first, and the new one after Save.
	Backups []Backup `json:"backups,omitempty"`
	// Uploaded and Snapshot are set after Save. Uploaded counts bytes.
	Uploaded int64                     `json:"uploaded,omitempty"`
	Snapshot volumespec.SnapshotReport `json:"snapshot,omitzero"`
}
