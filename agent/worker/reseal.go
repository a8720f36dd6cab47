package worker

import (
	"errors"
	"fmt"
	"os"

	bolt "go.etcd.io/bbolt"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
)

// resealName is the file in which Reseal writes the new journal.
const resealName = JournalName + ".new"

// Reseal encrypts the whole journal under another key. It writes a new file and renames
// it over the old one, so that a crash leaves one or the other. The new file contains no
// page that the old key can decrypt.
//
// After an error the new file may already be in use, but a power failure can bring back the
// old one. Keep both keys then and call Reseal again.
func (j *Journal) Reseal(kek sealed.Secret) error {
	j.commitLock <- struct{}{}
	defer func() { <-j.commitLock }()
	if !kek.Equal(j.kek) {
		next, err := j.copyWithKey(kek)
		if err != nil {
			return fmt.Errorf("re-encrypt the agent's journal: %w", err)
		}
		_ = j.db.Close() // the new file has everything, so an error loses nothing
		j.db, j.kek = next, kek
	}
	if err := j.syncDir(j.dir); err != nil { // also if an earlier call failed here
		return fmt.Errorf("re-encrypt the agent's journal: %w", err)
	}
	return nil
}

// copyWithKey writes a copy of the journal, sealed under kek, and renames it to the
// journal's name, without a sync of the directory. The caller holds commitLock.
func (j *Journal) copyWithKey(kek sealed.Secret) (*bolt.DB, error) {
	if err := durable.Remove(j.dir, resealName); err != nil { // left by a crash
		return nil, err
	}
	db, err := bolt.Open(resealName, 0o600, &bolt.Options{Timeout: lockTimeout, OpenFile: j.dir.OpenFile})
	if err != nil {
		return nil, err
	}
	next := &Journal{db: db, kek: kek, cluster: j.cluster, node: j.node}
	err = j.db.View(func(from *bolt.Tx) error {
		return db.Update(func(to *bolt.Tx) error { return j.copyTables(next, from, to) })
	})
	if err == nil {
		err = j.dir.Rename(resealName, JournalName)
	}
	if err != nil {
		return nil, errors.Join(err, db.Close(), durable.Remove(j.dir, resealName))
	}
	return db, nil
}

func (j *Journal) copyTables(next *Journal, from, to *bolt.Tx) error {
	return from.ForEach(func(table []byte, rows *bolt.Bucket) error {
		if _, err := to.CreateBucketIfNotExists(table); err != nil {
			return err
		}
		return rows.ForEach(func(key, blob []byte) error {
			value, err := j.unseal(table, key, blob)
			if err != nil {
				return err
			}
			return next.putAll(to, []write{{table: table, key: key, value: value}})
		})
	})
}

// ResealJournal seals the journal in dir under kek if it exists and is still sealed under
// former. That is so after a crash during a change of the node's key.
func ResealJournal(dir *os.Root, former, kek sealed.Secret, cluster, node id.ID) error {
	if _, err := dir.Stat(JournalName); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	j, err := OpenJournal(dir, kek, cluster, node)
	if errors.Is(err, sealed.ErrWrongKey) {
		j, err = OpenJournal(dir, former, cluster, node)
	}
	if err != nil {
		return err
	}
	return errors.Join(j.Reseal(kek), j.Close())
}
