// Package browser opens links in the user's web browser, on Linux, macOS and Windows. Its callers print each link too, and check
// one that comes from others: the system opens files and programs in the same way.
package browser

import "runtime"

// HasDisplay reports whether a browser that this process starts would appear in front of the user.
func HasDisplay(getenv func(string) string) bool {
	if runtime.GOOS != "linux" {
		return getenv("SSH_CONNECTION") == ""
	}
	return getenv("DISPLAY") != "" || getenv("WAYLAND_DISPLAY") != ""
}
