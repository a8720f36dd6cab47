package containerinit

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// The launcher gives a command its secret variables, which must not be in the settings that containerd writes to disk. It reads
// them from a file in memory, and replaces itself with the command.
//
// A container keeps the launcher that it has started with, also after an upgrade. So these values and their meanings are fixed.
const (
	// LauncherPath is the path of the launcher in containers. No mount of a service can be above it.
	LauncherPath = "/.skep-launch"
	// VariablesPath is the file with the secret variables, each as "NAME=value" and a NUL.
	VariablesPath = "/.skep-variables"
	// FromFile is the value of the variables that the launcher takes from that file.
	FromFile = "<" + VariablesPath
	// hidden is the prefix of the variables that are meant only for the command.
	hidden = "SKEP_LAUNCH_"
)

// exitExecFailed is the exit code of runc if the kernel refuses a program that exists.
const exitExecFailed = 255

// Wrap returns the command line and the variables with which the launcher starts a command.
func Wrap(argv, env []string) (launcherArgv, launcherEnv []string) {
	return append([]string{LauncherPath, "--"}, argv...), wrapVariables(env)
}

// wrapVariables returns the variables with which this program starts, so that it can give env to a command.
func wrapVariables(env []string) (wrapped []string) {
	for _, v := range env {
		if configuresGo(v) || strings.HasPrefix(v, hidden) {
			v = hidden + v
		}
		wrapped = append(wrapped, v)
	}
	return append(wrapped, "GOMAXPROCS=1") // fewer threads, which count for the limit of processes
}

// Unwrap reverses [Wrap]. It returns other settings unchanged, with false.
func Unwrap(launcherArgv, launcherEnv []string) (argv, env []string, wrapped bool) {
	if len(launcherArgv) < 3 || launcherArgv[0] != LauncherPath {
		return launcherArgv, launcherEnv, false
	}
	return launcherArgv[2:], unwrapVariables(launcherEnv), true
}

// unwrapVariables reverses wrapVariables.
func unwrapVariables(wrapped []string) (env []string) {
	for _, v := range wrapped {
		if !configuresGo(v) {
			env = append(env, strings.TrimPrefix(v, hidden))
		}
	}
	return env
}

// configuresGo reports whether the Go runtime reads a variable. It could make the launcher print or crash.
func configuresGo(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return slices.Contains([]string{"GODEBUG", "GOGC", "GOMAXPROCS", "GOMEMLIMIT", "GOTRACEBACK"}, name)
}

// launch replaces this process with the command. If it cannot, it returns an exit code.
func launch(argv, env []string) int {
	env, err := withSecrets(env)
	if err != nil {
		return fail(exitExecFailed, "read the variables with secrets: "+err.Error())
	}
	program, err := LookPath(argv[0], os.Getenv("PATH"), checkExecutable)
	switch {
	case errors.Is(err, syscall.ENOENT):
		return fail(exitNotFound, err.Error())
	case err != nil:
		return fail(exitNotExecutable, err.Error())
	}
	for err = syscall.EINTR; errors.Is(err, syscall.EINTR); {
		err = syscall.Exec(program, argv, env) // restores the limit of open files, which Go has raised
	}
	return fail(exitExecFailed, "exec "+program+": "+err.Error())
}

func fail(code int, message string) int {
	_, _ = os.Stderr.WriteString(message + "\n")
	return code
}

// withSecrets fills in the secret variables. It removes them for a user who may not read the file.
func withSecrets(env []string) (out []string, err error) {
	isSecret := func(v string) bool {
		_, value, _ := strings.Cut(v, "=")
		return value == FromFile
	}
	if !slices.ContainsFunc(env, isSecret) {
		return env, nil
	}
	data, err := os.ReadFile(VariablesPath)
	if err != nil && !errors.Is(err, syscall.EACCES) {
		return nil, err
	}
	filled := map[string]string{}
	for v := range strings.SplitSeq(string(data), "\x00") {
		name, _, _ := strings.Cut(v, "=")
		filled[name+"="+FromFile] = v
	}
	for _, v := range env {
		if isSecret(v) {
			v = filled[v]
		}
		if v != "" {
			out = append(out, v)
		}
	}
	return out, nil
}

func checkExecutable(file string) error {
	const mayExecute = 1 // X_OK
	if info, err := os.Stat(file); err == nil && info.IsDir() {
		return syscall.EISDIR
	}
	return syscall.Access(file, mayExecute)
}

// LookPath finds a program as runc does, with the same errors. search is the value of PATH. check returns nil for a file that
// can be executed, and otherwise a [syscall.Errno].
func LookPath(name, search string, check func(file string) error) (string, error) {
	if strings.Contains(name, "/") {
		switch err := check(name); {
		case errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.ENOTDIR):
			return "", lookError{name, "stat " + name + ": " + err.Error(), err}
		case err != nil:
			return "", lookError{name, err.Error(), err}
		}
		return name, nil
	}
	for dir := range strings.SplitSeq(search, ":") {
		switch file := cmp.Or(dir, ".") + "/" + name; {
		case check(file) != nil:
		case file[0] != '/':
			return "", lookError{name, "cannot run executable found relative to current directory", syscall.EACCES}
		default:
			return file, nil
		}
	}
	return "", lookError{name, "executable file not found in $PATH", syscall.ENOENT}
}

type lookError struct {
	name, reason string
	cause        error
}

func (e lookError) Error() string { return "exec: " + strconv.Quote(e.name) + ": " + e.reason }
func (e lookError) Unwrap() error { return e.cause }
