package snapshot

import (
	"time"

	"golang.org/x/sys/unix"
)

// margin is the time after a change in which a file can change again and keep its change time. Some file systems store whole
// seconds, and a write sets the time before it writes the data.
const margin = 2 * time.Second

type inode struct{ device, number uint64 }

func inodeOf(s *unix.Stat_t) inode { return inode{s.Dev, s.Ino} }

// A version identifies the content and the metadata of a file at the beginning of its copy.
type version struct {
	changed, size int64
	// seen is the time of the wall clock, and epoch that of the [clock]. Epoch 0 means that a change may go unnoticed.
	seen  int64
	epoch int
}

// A clock decides whether the change time of a file proves that it has not changed. No program can set that time.
type clock struct {
	wall func() int64 // in nanoseconds
	// epoch increases when the wall clock jumps, because a time can then occur twice.
	epoch     int
	began     time.Time
	wallBegan int64
	reliable  map[uint64]bool // by device
}

func newClock() clock {
	return clock{wall: func() int64 { return time.Now().UnixNano() }, reliable: make(map[uint64]bool)}
}

func (c *clock) beginPass() {
	now, wall := time.Now(), c.wall()
	if jump := time.Duration(wall-c.wallBegan) - now.Sub(c.began); c.epoch == 0 || jump.Abs() > margin/4 {
		c.epoch, c.began, c.wallBegan = c.epoch+1, now, wall
	}
}

// versionOf returns the version of the open file fd, which has the status s.
func (c *clock) versionOf(fd int, s *unix.Stat_t) version {
	reliable, known := c.reliable[s.Dev]
	if !known {
		reliable = hasReliableTimes(fd)
		c.reliable[s.Dev] = reliable
	}
	if !reliable {
		return version{}
	}
	return version{changed: s.Ctim.Nano(), size: s.Size, seen: c.wall(), epoch: c.epoch}
}

// isCurrent reports whether a file with the status s still has version v.
func (c *clock) isCurrent(v version, s *unix.Stat_t) bool {
	if v.epoch != c.epoch || v.changed != s.Ctim.Nano() || v.size != s.Size {
		return false
	}
	return v.changed < v.seen-int64(margin) || v.changed > c.wall()+int64(margin)
}

// hasReliableTimes reports whether a file system sets the change time at the first write to a clean mapped page.
func hasReliableTimes(fd int) bool {
	var s unix.Statfs_t
	if unix.Fstatfs(fd, &s) != nil {
		return false
	}
	return s.Type == unix.EXT4_SUPER_MAGIC || s.Type == unix.XFS_SUPER_MAGIC || s.Type == unix.BTRFS_SUPER_MAGIC
}
