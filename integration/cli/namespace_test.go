package cli

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
)

// inNamespace is set in the environment of a process that runInNamespace has started.
const inNamespace = "SKEP_TEST_NAMESPACE"

// runInNamespace runs this test binary again in a network namespace of its own, and returns its exit
// code. The daemons of the scripts publish ports, which changes the rules and links of their host.
// Without the right to create a namespace, daemons cannot change the host either: then it returns
// false.
func runInNamespace() (code int, ran bool) {
	if !testenv.IsRoot() || os.Getenv(inNamespace) != "" {
		return 0, false
	}
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), inNamespace+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	err := cmd.Run()
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		fmt.Fprintln(os.Stderr, "run the tests in a network namespace:", err)
		return 1, true
	}
	return cmd.ProcessState.ExitCode(), true
}

// enableLoopback turns on the loopback interface of the process's namespace.
func enableLoopback() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
}
