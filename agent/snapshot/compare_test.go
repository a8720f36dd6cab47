package snapshot

import "testing"

func TestASnapshotResemblesAVolumeWithWhichItSharesAFile(t *testing.T) {
	for name, c := range map[string]struct {
		volume, snapshot string
		want             bool
	}{
		"the same file":             {"echo 1 >dump.rdb; touch pid", "echo 2 >dump.rdb; touch label", true},
		"a file in a directory":     {"mkdir -p 18/pg; touch 18/pg/a 18/pg/b", "mkdir -p 18/pg; touch 18/pg/b", true},
		"a directory became empty":  {"mkdir spool", "mkdir spool; touch spool/mail", true},
		"only the directory":        {"mkdir spool; touch spool/mail", "mkdir spool", false},
		"a link that was followed":  {"ln -s /missing wal; touch a", "mkdir wal; touch a wal/b", true},
		"a shared empty directory":  {"mkdir tmp store; touch store/db", "mkdir -p tmp data/store; touch data/store/db", false},
		"a file named like the top": {"touch data", "mkdir data; touch data/data", false},
		"only empty directories":    {"mkdir -p a/b c", "touch dump.rdb", true},
		"a pipe is not opened":      {"mkfifo p", "touch p", true},
		"a shared hidden file":      {"touch .gitkeep photo", "touch .gitkeep table", false},
		"a hidden directory":        {"mkdir .db; touch .db/a pid", "mkdir .db; touch .db/a", true},
		"an empty disk":             {"mkdir lost+found", "touch dump.rdb", true},
		"one match among many":      {"touch 999", "touch $(seq 999)", true},
		"the mount point on top":    {"touch dump.rdb", "mkdir data; touch data/dump.rdb", false},
		"the volume has that name":  {"mkdir data; touch data/a", "mkdir -p data/data; touch data/data/a", false},
		"a directory of the volume": {"mkdir -p 18/pg; touch 18/pg/PG_VERSION", "touch PG_VERSION", false},
		"another disk":              {"mkdir lost+found; touch photo", "mkdir lost+found; touch table", false},
	} {
		volume, snapshot := plainDir(t), plainDir(t)
		run(t, volume, c.volume)
		run(t, snapshot, c.snapshot)
		if got, err := Resembles(snapshot, volume); got != c.want || err != nil {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, c.want)
		}
	}
}
