package volumespec

import (
	"errors"
	"fmt"
	"strings"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A longer command of a snapshot is refused.
const (
	maxCommandWords = 256
	maxCommandBytes = 16 << 10
)

// SnapshotMethodName returns the method of a snapshot as users type it.
func SnapshotMethodName(s *modelv1.VolumeSnapshot) string {
	return strings.ToLower(strings.TrimPrefix(s.GetMethod().String(), "METHOD_"))
}

// ValidateSnapshot returns an error if m asks for a snapshot that no node could make.
func ValidateSnapshot(m *modelv1.Mount) error {
	switch {
	case !IsSnapshot(m):
		return nil
	case m.GetType() != modelv1.MountType_MOUNT_TYPE_VOLUME || m.GetSource() == "":
		return errors.New("volume-snapshot needs the name of a pinned volume: type=volume,source=NAME")
	case len(m.GetVolumeOptions()) > 0:
		return errors.New("volume-snapshot follows the pin and never creates the volume: omit volume-opt")
	case m.GetVolumeSubpath() != "":
		return errors.New("volume-snapshot has the whole volume: omit volume-subpath")
	}
	return validateMethod(m.GetVolumeSnapshot())
}

func validateMethod(s *modelv1.VolumeSnapshot) error {
	switch method, pause := s.GetMethod(), time.Duration(s.GetMaxPause()); {
	case method != SnapshotFreeze && method != SnapshotCommand && method != SnapshotNone:
		return errors.New("want volume-snapshot=freeze, command or none")
	case pause != 0 && method != SnapshotFreeze:
		return errors.New("volume-snapshot-max-pause needs volume-snapshot=freeze")
	case pause < 0 || pause > LongestMaxPause:
		return fmt.Errorf("volume-snapshot-max-pause %v: want more than 0s, and at most %v", pause, LongestMaxPause)
	case method == SnapshotCommand:
		return validateCommand(s.GetCommand())
	case len(s.GetCommand()) > 0:
		return errors.New("volume-snapshot-command needs volume-snapshot=command")
	}
	return nil
}

// validateCommand does not quote the command, which can contain a password.
func validateCommand(words []string) error {
	switch line := strings.Join(words, " "); {
	case len(words) == 0 || words[0] == "":
		return errors.New("volume-snapshot=command needs a program that prints a tar archive: volume-snapshot-command=COMMAND")
	case len(words) > maxCommandWords || len(line) > maxCommandBytes:
		return fmt.Errorf("volume-snapshot-command: want at most %d words and %d bytes", maxCommandWords, maxCommandBytes)
	case strings.ContainsRune(line, 0):
		return errors.New("volume-snapshot-command: want no null byte")
	}
	return nil
}
