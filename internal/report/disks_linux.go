package report

import (
	"fmt"
	"strings"
	"syscall"
)

// disks describes the file system of each directory.
func disks(dirs []string) File {
	var text strings.Builder
	for _, dir := range dirs {
		var s syscall.Statfs_t
		if err := syscall.Statfs(dir, &s); err != nil {
			fmt.Fprintf(&text, "%s: %v\n", dir, err)
			continue
		}
		block := uint64(s.Bsize) //nolint:gosec // a size is not negative
		fmt.Fprintf(&text, "%s: %d of %d MiB free, %d of %d inodes free, type %#x, flags %#x\n", dir, s.Bavail*block>>20, s.Blocks*block>>20, s.Ffree, s.Files, s.Type, s.Flags)
	}
	return File{Name: Disks, Text: text.String()}
}
