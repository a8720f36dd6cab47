package phrase

import (
	"fmt"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
)

// Unhealthy begins the error of a task that has failed its health check.
const Unhealthy Label = "unhealthy"

const (
	nonZeroExit = "task: non-zero exit"
	outOfMemory = "out of memory"
)

// NonZeroExit returns the error of a task whose container has exited with code.
func NonZeroExit(code int32) string { return fmt.Sprintf("%s (%d)", nonZeroExit, code) }

var plainExit = lazy.Regexp(`^` + nonZeroExit + ` \(\d+\)(: ` + outOfMemory + `)?$`)

// IsPlainExit reports whether text is only a [NonZeroExit], with or without [OutOfMemory]. Such an error quotes no secret.
func IsPlainExit(text string) bool { return plainExit().MatchString(text) }

// OutOfMemory adds a lack of memory as the cause to the error of a task.
func OutOfMemory(text string) string { return text + ": " + outOfMemory }

// IsOutOfMemory reports whether the last cause in the error of a task is a lack of memory.
func IsOutOfMemory(text string) bool { return strings.HasSuffix(text, outOfMemory) }
