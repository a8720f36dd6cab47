package detached

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// superviseOnce adopts the running process or starts one, and returns when that or ctx has
// ended. It ends a process of another version.
func (s *Supervisor) superviseOnce(ctx context.Context) error {
	p, others, err := s.adopt(ctx)
	if err != nil {
		return err
	}
	if p == nil {
		if !s.cfg.Overlap {
			if err := terminate(ctx, others); err != nil {
				return err
			}
		}
		if p, err = s.start(ctx); err != nil {
			return err
		}
	}
	s.recordStart(ctx, p)
	if err := terminate(ctx, others); err != nil {
		return err
	}
	s.cfg.Log.InfoContext(ctx, "a detached process runs",
		slog.String("name", s.cfg.Name), slog.Int("pid", p.PID), slog.Bool("adopted", p.Adopted()))
	return s.monitor(ctx, p)
}

// adopt returns the running process, or nil, and the others that must end: they have
// another program file, as after an upgrade, or other arguments.
func (s *Supervisor) adopt(ctx context.Context) (p *Process, others []*Process, err error) {
	program, err := os.Stat(s.cfg.Program)
	if err != nil {
		return nil, nil, err
	}
	s.release()
	running, err := find(s.dir)
	s.hold(running...)
	if err != nil {
		return nil, nil, err
	}
	for _, r := range running {
		if p == nil && r.Runs(program) && slices.Equal(commandLine(r.PID), s.commandLine()) {
			p = r
		} else {
			others = append(others, r)
		}
	}
	if p != nil && len(others) > 0 && ReadPIDFile(s.pidFile(), s.cfg.Name) != p.PID {
		// An earlier daemon died while it replaced the others, and p may not be ready.
		if err := terminate(ctx, []*Process{p}); err != nil {
			return nil, nil, err
		}
		p = nil
	}
	if p == nil && len(others) > 0 {
		s.recordStart(ctx, others[0]) // it runs until it is replaced
	}
	return p, others, nil
}

func (s *Supervisor) commandLine() []string {
	return append([]string{s.cfg.Program, s.cfg.Name}, s.cfg.Args...)
}

// start starts a process and returns when it is ready.
func (s *Supervisor) start(ctx context.Context) (*Process, error) {
	var inherited []*os.File
	env := []string{readyVariable + "=1"}
	if s.cfg.File != nil {
		f, err := s.cfg.File()
		if err != nil {
			return nil, err
		}
		inherited, env = []*os.File{f}, append(env, fileVariable+"=1")
	}
	ready, report, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer ready.Close()
	p, err := Command{
		Path: s.cfg.Program, Args: s.commandLine()[1:], Dir: s.dir, OutputFile: s.cfg.OutputFile, CgroupPath: s.cfg.CgroupPath,
		Env: env, Files: append([]*os.File{report}, inherited...),
	}.Start()
	_ = report.Close() // only the process keeps it open
	if err != nil {
		return nil, err
	}
	if err := awaitReport(ctx, ready); err != nil {
		return nil, errors.Join(err, p.Kill())
	}
	s.hold(p)
	return p, nil
}

// trimPeriod is the time between two checks of the size of the output.
const trimPeriod = 10 * time.Second

// monitor returns when the process or ctx has ended. It limits the size of the output.
func (s *Supervisor) monitor(ctx context.Context, p *Process) error {
	for {
		if err := trimOutput(s.cfg.OutputFile); err != nil {
			s.cfg.Log.WarnContext(ctx, "limiting the output file of a detached process failed, will retry",
				slog.String("name", s.cfg.Name), slog.Any("err", err))
		}
		period, stop := context.WithTimeout(ctx, trimPeriod)
		err := p.Wait(period)
		stop()
		if ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
}

func (s *Supervisor) pidFile() string { return filepath.Join(s.dir, "pid") }

// recordStart records that p does its work: in the status, and in the pid file, whose time is
// that of the start. The process also runs without the file, for example if the disk is full.
func (s *Supervisor) recordStart(ctx context.Context, p *Process) {
	var err error
	if ReadPIDFile(s.pidFile(), s.cfg.Name) != p.PID {
		err = WritePIDFile(s.pidFile(), p.PID)
	}
	since := time.Now()
	if info, infoErr := os.Stat(s.pidFile()); err == nil && infoErr == nil {
		since = info.ModTime()
	}
	if err != nil {
		s.cfg.Log.WarnContext(ctx, "writing the pid file of a detached process failed", slog.String("name", s.cfg.Name), slog.Any("err", err))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status.PID == 0 {
		close(s.started)
	}
	s.status.PID, s.status.Since = p.PID, since
}

// recordError adds an error to the status.
func (s *Supervisor) recordError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status.Restarts++
	s.status.LastError = err
	if errors.Is(err, ErrEnded) {
		s.recordEnd()
	}
}

// recordEnd records that no process runs. The caller holds s.mu.
func (s *Supervisor) recordEnd() {
	if s.status.PID != 0 {
		s.status.PID, s.status.Since, s.started = 0, time.Time{}, make(chan struct{})
	}
}

// hold adds processes that Reload signals. It signals them too, because a Reload may have
// come before.
func (s *Supervisor) hold(processes ...*Process) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.processes = append(s.processes, processes...)
	for _, p := range processes {
		_ = p.Signal(unix.SIGHUP) // Reload returns the error
	}
}

// release releases all processes that hold added. They continue to run.
func (s *Supervisor) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.processes {
		p.Release()
	}
	s.processes = nil
}
