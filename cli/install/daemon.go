package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

const unitName = "skep.service"

// A started daemon is asked every askPause until its node has started, for at most answerTime.
const (
	askPause   = 100 * time.Millisecond
	answerTime = 30 * time.Second
)

func systemctl(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, rpc.OneLine(string(out), 300))
	}
	return nil
}

// runsInstalled reports whether the daemon is a process of the installed program.
func runsInstalled(ctx context.Context, program string) bool {
	pid, _ := exec.CommandContext(ctx, "systemctl", "show", "--property=MainPID", "--value", unitName).Output() // without an answer, no process is found
	running, err := os.Stat(filepath.Join("/proc", strings.TrimSpace(string(pid)), "exe"))
	installed, installedErr := os.Stat(program)
	return err == nil && installedErr == nil && os.SameFile(running, installed)
}

// startDaemon starts the daemon of the installed program, unless that runs, and returns its state.
func startDaemon(ctx context.Context, s *iostreams.Streams, program string) (*localv1.InfoResponse, error) {
	if !runsInstalled(ctx, program) {
		s.Info("starting the daemon")
		if err := systemctl(ctx, "restart", unitName); err != nil {
			return nil, err
		}
	}
	ctx, stop := context.WithTimeout(ctx, answerTime)
	defer stop()
	var last *localv1.InfoResponse
	for {
		info, err := askDaemon(ctx)
		if err == nil && info.GetState() != localv1.State_STATE_PENDING {
			return info, nil
		}
		if last = cmp.Or(info, last); wait.Sleep(ctx, askPause) {
			continue
		}
		if last == nil || errors.Is(ctx.Err(), context.Canceled) {
			return nil, fmt.Errorf("wait for the daemon: %w", cmp.Or(err, ctx.Err()))
		}
		return last, nil
	}
}

// dialDaemon connects to this host's daemon, whatever context the user has selected.
func dialDaemon() (*grpc.ClientConn, error) {
	return rpc.DialUnix(filepath.Join(readDirs().run, "ctl.sock"))
}

func askDaemon(ctx context.Context) (*localv1.InfoResponse, error) {
	cc, err := dialDaemon()
	if err != nil {
		return nil, err
	}
	defer cc.Close()
	ctx, stop := context.WithTimeout(ctx, conn.AnswerTimeout)
	defer stop()
	return localv1.NewLocalClient(cc).Info(ctx, &localv1.InfoRequest{})
}
