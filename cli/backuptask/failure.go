package backuptask

import (
	"fmt"
	"regexp"

	"github.com/skep-project/skep/internal/lazy"
)

// A failure is a cause for which a task fails, with the next step.
type failure struct{ cause, hint string }

func (f *failure) Error() string { return f.cause }

func (f *failure) with(detail any) error { return fmt.Errorf("%w: %v", f, detail) }

var (
	errJob          = &failure{"the job is invalid", `create it with "ctl volume backup create" or "ctl volume restore"`}
	errTempDir      = &failure{"restic has no place for temporary files", "make room on the node; a read-only job needs a mount at /tmp"}
	errLoginFile    = &failure{"the secret of --login is unusable", "create a secret with one line NAME=VALUE for each variable of the store, and name it with --login"}
	errLogin        = &failure{"the store refuses the login", "check the secret of --login, and its rights at the store"}
	errKey          = &failure{"wrong key: it does not open the repository", "use the --key-file and the name with which the repository was created"}
	errNoRepository = &failure{"the repository does not exist", `check --repository and the name; only "ctl volume backup create" creates a repository`}
	errBucketName   = &failure{"the name of the bucket is invalid", "check --repository: want s3:HOST/BUCKET"}
	errNoBackup     = &failure{"the repository has no such backup", `"ctl volume backup ls" lists the backups`}
	errUnreachable  = &failure{"the store is unreachable", "check the address in --repository, that the store runs, and that containers of the node can connect to it"}
	errStore        = &failure{"the store keeps failing", "check the log of the store, and its free space"}
	errCertificate  = &failure{"the certificate of the store is not trusted", "use the name in the certificate, and add its CA to the CA certificates of each host"}
	errDamaged      = &failure{"the repository is damaged", `"restic check --read-data" shows how to repair it; until then, back up to a new repository, or restore another backup`}
	errLocked       = &failure{"the repository is locked", "repeat this later: the lock of a process that has died expires after 30 minutes"}
	errAppendOnly   = &failure{"the store refuses to delete old backups: an append-only store needs --keep all", `create the job with --keep all, and run "restic forget --keep-within 30d --prune" on the host of the store`}
	errStoreFull    = &failure{"the store is full", "make room at the store, or keep fewer backups with --keep"}
	errDiskFull     = &failure{"the disk of the node is too full", `make room, for example with "ctl image prune" on the node, and repeat the command`}
	errUnreadable   = &failure{"a file is unreadable, so this run has no backup", "check the owner of the file, and the disk of the node"}
	errMismatch     = &failure{"the archive of --command does not have the files of its volume", `the paths must be relative to the volume, as with "tar -C /data -c ."; change the command or use --snapshot freeze; if the archive is meant to be a dump, run: ctl volume backup create --accept-mismatch VOLUME`}
	errDevices      = &failure{"the volumes have too many device files", "delete them, or leave them out with --snapshot command"}
	errKilled       = &failure{"restic was killed, probably for lack of memory", `raise the limit of the job with "ctl service update --limit-memory"`}
	errStopped      = &failure{"the task was stopped before its end", "run it again; if it has reached the deadline of its job, raise that"}
	errRestic       = &failure{"restic failed", "remove the cause, and run the job or the command again"}
)

// exitCodes has the failures that restic documents for all commands. -1 stands for a signal.
var exitCodes = map[int]*failure{10: errNoRepository, 11: errLocked, 12: errKey, -1: errKilled}

// exitPartial is restic's exit code if "backup" cannot read all files.
const exitPartial = 3

// symptoms has the texts of restic and of stores for the failures without an exit code. The first match counts, because restic also
// calls a repository damaged if it cannot download it.
var symptoms = []struct {
	failure *failure
	text    func() *regexp.Regexp
}{
	{errStoreFull, lazy.Regexp(`(?i)response \(507\)|quota ?exceeded for|bucket quota|minimum free drive|cap exceeded|^Save\(.*no space left`)},
	{errDiskFull, lazy.Regexp(`no space left on device|disk quota exceeded`)},
	{errLogin, lazy.Regexp(`(?i)response \(40[13]\)|: 40[13]\b|response 40[13]|access denied|access key id|signature we calculated|authorization failed|token has expired`)},
	{errCertificate, lazy.Regexp(`x509: `)},
	{errNoRepository, lazy.Regexp(`specified bucket does not exist`)},
	{errBucketName, lazy.Regexp(`Bucket name (cannot be|contains invalid)`)},
	{errUnreachable, lazy.Regexp(`(dial|read|write) tcp|request timeout|handshake timeout|response \(50[234]\)|HTTP response to HTTPS client|": EOF`)},
	{errDamaged, lazy.Regexp(`(is|be) damaged|contains \d* ?errors|ciphertext verification|invalid data returned|wrong data returned|> does not exist|specified key does not exist|` +
		`: does not exist|unexpected file size|not found in (the )?(repository|index)|[Uu]nknown blob|partial out of bounds read|response \(416\)|config file has zero size`)},
}

// diagnose returns the failure that the error lines of restic show, and the line that shows it. Without a known symptom, that is the first one.
func diagnose(lines ...string) (*failure, string) {
	for _, s := range symptoms {
		for _, line := range lines {
			if s.text().MatchString(line) {
				return s.failure, line
			}
		}
	}
	if len(lines) == 0 {
		return errRestic, "it names no cause"
	}
	return errRestic, lines[0]
}
