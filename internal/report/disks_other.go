//go:build !linux

package report

import "errors"

func disks([]string) File { return File{Name: Disks, Err: errors.ErrUnsupported} }
