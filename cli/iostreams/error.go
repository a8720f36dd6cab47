package iostreams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/skep-project/skep/internal/phrase"
)

// The exit codes of ctl.
const (
	ExitOK          = 0 // success
	ExitError       = 1 // the request was refused or failed
	ExitUsage       = 2 // usage error
	ExitUnreachable = 3 // no daemon or manager answered
	ExitPartial     = 4 // done, but some parts were left behind
	ExitDeadline    = 5 // not finished by its deadline; it continues
)

// An Error is an error with an exit code and a hint.
type Error struct {
	// Code is the exit code.
	Code int
	// Hint says what the user can do next, without a full stop. It may be empty.
	Hint string
	// Err is the cause.
	Err error
}

// Error returns the message of the cause.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// A Status is the exit status of a program that ctl has run for the user. It is not an error of
// ctl, so Report prints nothing.
type Status int

// Error returns the status for logs.
func (s Status) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

// UsageError returns a usage error.
func UsageError(format string, args ...any) error {
	return &Error{Code: ExitUsage, Err: fmt.Errorf(format, args...)}
}

// CommandPath returns a command's full name for error messages: "node ls".
func CommandPath(helpName string) string { return strings.TrimPrefix(helpName, "ctl ") }

// UnreachableError returns the error for a daemon or manager that did not answer.
func UnreachableError(hint, format string, args ...any) error {
	return &Error{Code: ExitUnreachable, Hint: hint, Err: fmt.Errorf(format, args...)}
}

// WithHint adds a hint to err, unless err already has one.
func WithHint(err error, hint string) error {
	if err == nil || findHint(err) != "" {
		return err
	}
	return &Error{Code: Code(err), Hint: hint, Err: err}
}

// Code returns the exit code for err.
func Code(err error) int {
	var e *Error
	var status Status
	switch {
	case err == nil:
		return ExitOK
	case errors.As(err, &status):
		return int(status)
	case errors.As(err, &e):
		return e.Code
	default:
		return ExitError
	}
}

func findHint(err error) string {
	var e *Error
	for errors.As(err, &e) {
		if e.Hint != "" {
			return e.Hint
		}
		err = e.Err
	}
	return ""
}

// Report prints err and its hint, each on one line. It prints joined errors separately
// and returns the most severe exit code. hintOf extracts the hint of a gRPC error; it may
// be nil.
func Report(w io.Writer, err error, hintOf func(error) string) int {
	if status, ended := errors.AsType[Status](err); err == nil || ended {
		return int(status)
	}
	if list, ok := err.(interface{ Unwrap() []error }); ok {
		code := ExitOK
		for _, e := range list.Unwrap() {
			code = max(code, Report(w, e, hintOf))
		}
		return code
	}
	_, _ = fmt.Fprintln(w, phrase.ErrorLine.With(oneLine(message(err)))) // no way to report a failed write to stderr
	hint := findHint(err)
	if hint == "" && hintOf != nil {
		hint = hintOf(err)
	}
	if hint != "" {
		_, _ = fmt.Fprintln(w, phrase.HintLine.With(oneLine(hint))) // as above
	}
	return Code(err)
}

// message returns err's message. It replaces the short messages of the context package.
func message(err error) string {
	switch {
	case errors.Is(err, context.Canceled) && err.Error() == context.Canceled.Error():
		return "interrupted"
	case errors.Is(err, context.DeadlineExceeded) && err.Error() == context.DeadlineExceeded.Error():
		return "no answer in time"
	}
	return err.Error()
}

// oneLine joins the lines of s with semicolons, for messages of joined errors. It replaces control characters.
func oneLine(s string) string {
	return Printable(strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == '\n' || r == '\r' }), "; "))
}
