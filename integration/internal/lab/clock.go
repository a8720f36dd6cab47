package lab

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/internal/wait"
)

// The kernel has no namespace for the time of day. But a Go program reads the time
// through the vDSO, code that the kernel maps into each process. A write to that mapping
// changes it for this process only. So the lab can step the clock of a single process.

// clockFunction is the vDSO function with which a Go program reads both of its clocks.
const clockFunction = "__vdso_clock_gettime"

// stopTime limits the wait until all threads of a process have stopped.
const stopTime = 5 * time.Second

// stopTries is the number of checks, one each millisecond, after which the threads are
// resumed and stopped again.
const stopTries = 20

// steppedClock is the code that replaces that function. It calls the kernel and adds a number
// of seconds to the time of day. It does not change the result for other clocks, such as
// the monotonic one. The last eight bytes are the seconds; the code addresses them
// relative to the instruction pointer.
var steppedClock = []byte{
	0xb8, byte(unix.SYS_CLOCK_GETTIME & 0xff), 0, 0, 0, // mov  eax, SYS_clock_gettime
	0x0f, 0x05, // syscall
	0x85, 0xc0, // test eax, eax
	0x75, 0x13, // jne  ret
	0x85, 0xff, // test edi, edi: CLOCK_REALTIME
	0x74, 0x05, // je   add
	0x83, 0xff, 0x05, // cmp  edi, CLOCK_REALTIME_COARSE
	0x75, 0x0a, // jne  ret
	0x48, 0x8b, 0x0d, 0x04, 0, 0, 0, // add: mov rcx, seconds
	0x48, 0x01, 0x0e, // add  [rsi], rcx
	0xc3,                   // ret
	0, 0, 0, 0, 0, 0, 0, 0, // seconds
}

const secondsBytes = 8

// StepClock sets the time of day of the host's daemon to the host's time plus d, in whole
// seconds. A negative d sets it back, and 0 restores the host's time. Steps do not add up.
// The daemon's monotonic clock and the clocks of other processes do not change. A restarted
// daemon has the host's time.
func (h *Host) StepClock(ctx context.Context, d time.Duration) error {
	if !h.DaemonRuns() {
		return fmt.Errorf("lab: step the clock of %s: its daemon is not running", h.Name())
	}
	return (&Proc{h.Daemon(), h}).StepClock(ctx, h.ahead+d)
}

// PassTime sets the host's time ahead by d, in whole seconds, as if the host had been off for
// that long. Only daemons that start later have this time. Before the first call, it is the
// machine's time.
func (h *Host) PassTime(d time.Duration) { h.ahead += d }

// StartDaemon is [hosts.Host.StartDaemon]. The daemon has the host's time from its first instruction on.
func (h *Host) StartDaemon(ctx context.Context, flags ...string) error {
	if h.ahead == 0 {
		return h.Host.StartDaemon(ctx, flags...)
	}
	if err := h.LoadDaemon(ctx, flags...); err != nil {
		return err
	}
	return (&Proc{h.Daemon(), h}).StepClock(ctx, h.ahead) // also continues the process
}

// StepClock steps the clock of any process, as [Host.StepClock] does. The process must be
// a Go program, or another one that reads the time through the vDSO, on amd64.
func (p *Proc) StepClock(ctx context.Context, d time.Duration) error {
	if err := p.stepClock(ctx, d); err != nil {
		return fmt.Errorf("lab: step the clock of %s on %s: %w", p.Program(), p.host.Name(), err)
	}
	return nil
}

func (p *Proc) stepClock(ctx context.Context, d time.Duration) (err error) {
	if runtime.GOARCH != "amd64" {
		return fmt.Errorf("architecture %s, only amd64 is supported: %w", runtime.GOARCH, errors.ErrUnsupported)
	}
	if d%time.Second != 0 {
		return fmt.Errorf("by %v: want whole seconds", d)
	}
	dir := p.host.MachinePath("/proc/" + strconv.Itoa(p.Pid()))
	if dir == "" {
		return hosts.ErrOff
	}
	if err := p.Signal(ctx, syscall.SIGSTOP); err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, p.Signal(context.WithoutCancel(ctx), syscall.SIGCONT))
	}()
	v, err := readVDSO(dir)
	if err != nil {
		return err
	}
	stood, stop := context.WithTimeout(ctx, stopTime)
	defer stop()
	for try := 1; !v.patchable(dir); try++ {
		if !wait.Sleep(stood, time.Millisecond) {
			return fmt.Errorf("wait until all threads have stopped outside %s: %w", clockFunction, stood.Err())
		}
		if try%stopTries == 0 { // a thread was stopped inside the function; let it leave
			if err := errors.Join(p.Signal(ctx, syscall.SIGCONT), p.Signal(ctx, syscall.SIGSTOP)); err != nil {
				return err
			}
		}
	}
	return v.step(dir, int64(d/time.Second))
}

// A vdso is the vDSO of a process.
type vdso struct {
	at   uint64 // address in the process
	code []byte
}

func readVDSO(proc string) (vdso, error) {
	maps, err := os.ReadFile(filepath.Join(proc, "maps"))
	if err != nil {
		return vdso{}, err
	}
	from, to, err := findVDSO(string(maps))
	if err != nil {
		return vdso{}, err
	}
	mem, err := os.Open(filepath.Join(proc, "mem"))
	if err != nil {
		return vdso{}, err
	}
	defer mem.Close()
	v := vdso{at: from, code: make([]byte, to-from)}
	_, err = mem.ReadAt(v.code, int64(from))
	return v, err
}

// maxVDSO is larger than the vDSO of any kernel. A larger mapping means that the input is
// invalid.
const maxVDSO = 1 << 20

// findVDSO returns the address range of the vDSO from the content of /proc/PID/maps.
func findVDSO(maps string) (from, to uint64, err error) {
	for line := range strings.Lines(maps) {
		if !strings.HasSuffix(strings.TrimSpace(line), "[vdso]") {
			continue
		}
		if _, err := fmt.Sscanf(line, "%x-%x ", &from, &to); err != nil || from >= to || to-from > maxVDSO {
			return 0, 0, fmt.Errorf("invalid vDSO mapping %q", line)
		}
		return from, to, nil
	}
	return 0, 0, errors.New("the process has no vDSO")
}

// patchable reports whether every thread has stopped outside the first bytes of the function,
// which step overwrites.
func (v vdso) patchable(proc string) bool {
	entry, err := v.entry()
	tasks, rerr := os.ReadDir(filepath.Join(proc, "task"))
	if err != nil || rerr != nil {
		return err != nil // step returns the error
	}
	for _, t := range tasks {
		text, err := os.ReadFile(filepath.Join(proc, "task", t.Name(), "syscall"))
		if err != nil {
			return false
		}
		pc, still := stoppedAt(string(text))
		if !still || pc-v.at-entry < jumpBytes { // unsigned, so an address below the entry is a large number
			return false
		}
	}
	return true
}

// stoppedAt returns the address at which a thread has stopped: the last field of its file
// "syscall" in /proc. still is false for a running thread.
func stoppedAt(text string) (pc uint64, still bool) {
	fields := strings.Fields(text)
	if len(fields) < 3 {
		return 0, false
	}
	pc, err := strconv.ParseUint(fields[len(fields)-1], 0, 64)
	return pc, err == nil
}

// entry returns the offset of the function in the code.
func (v vdso) entry() (uint64, error) {
	f, err := elf.NewFile(bytes.NewReader(v.code))
	if err != nil {
		return 0, fmt.Errorf("parse the vDSO: %w", err)
	}
	symbols, err := f.DynamicSymbols()
	if err != nil {
		return 0, fmt.Errorf("read the symbols of the vDSO: %w", err)
	}
	at := slices.IndexFunc(symbols, func(s elf.Symbol) bool { return s.Name == clockFunction })
	if at < 0 || symbols[at].Value+jumpBytes > uint64(len(v.code)) || symbols[at].Size < jumpBytes {
		return 0, fmt.Errorf("the vDSO has no function %s", clockFunction)
	}
	return symbols[at].Value, nil
}

// jumpBytes is the length of the jump that overwrites the function's first instructions. The
// rest of the function stays, so a thread inside it can finish.
const jumpBytes = 5

const jumpOp = 0xe9 // jmp with a relative distance of 32 bits

// codeOffset returns the offset for the new code: the unused end of the last page.
func (v vdso) codeOffset() (uint64, error) {
	end := uint64(len(bytes.TrimRight(v.code, "\x00")))
	at := (end + 31) &^ 15 // the used part may end with a few zero bytes
	if at+uint64(len(steppedClock)) > uint64(len(v.code)) {
		return 0, fmt.Errorf("the vDSO has %d unused bytes, want %d", uint64(len(v.code))-end, len(steppedClock))
	}
	return at, nil
}

// stepped returns the offset of the new code if an earlier step has written it.
func (v vdso) stepped(entry uint64) (at uint64, ok bool) {
	if v.code[entry] != jumpOp {
		return 0, false
	}
	far := int32(binary.LittleEndian.Uint32(v.code[entry+1:]))
	at = entry + jumpBytes + uint64(int64(far))
	code := steppedClock[:len(steppedClock)-secondsBytes]
	return at, at < uint64(len(v.code)) && bytes.HasPrefix(v.code[at:], code)
}

// step sets the process's time of day to the kernel's plus the given seconds.
func (v vdso) step(proc string, seconds int64) error {
	entry, err := v.entry()
	if err != nil {
		return err
	}
	mem, err := os.OpenFile(filepath.Join(proc, "mem"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer mem.Close()
	at, again := v.stepped(entry)
	if !again {
		if at, err = v.codeOffset(); err != nil {
			return err
		}
	}
	code := binary.LittleEndian.AppendUint64(bytes.Clone(steppedClock[:len(steppedClock)-secondsBytes]), uint64(seconds))
	if err := write(mem, code, v.at+at); err != nil || again {
		return err
	}
	jump := binary.LittleEndian.AppendUint32([]byte{jumpOp}, uint32(at-entry-jumpBytes))
	return write(mem, jump, v.at+entry)
}

func write(mem io.WriterAt, code []byte, at uint64) error {
	if _, err := mem.WriteAt(code, int64(at)); err != nil {
		return fmt.Errorf("write to the vDSO: %w", err)
	}
	return nil
}
