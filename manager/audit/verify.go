package audit

import (
	"bufio"
	"bytes"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// maxLine limits a line of an export, in bytes. Records, and a first line with several
// certificates, are much shorter.
const maxLine = 1 << 20

// VerifyError reports where an export differs from what the managers wrote.
type VerifyError struct {
	// Line is the line number in the file, from 1; 0 if the error concerns no single
	// line.
	Line int
	What string
}

// Error returns the problem with its line number.
func (e *VerifyError) Error() string {
	if e.Line == 0 {
		return e.What
	}
	return fmt.Sprintf("line %d: %s", e.Line, e.What)
}

// A Report is the result of a successful verification.
type Report struct {
	Cluster, History string
	// First and Last are the numbers of the first and last record, 0 without records.
	// Dropped is the number of earlier records that the cluster dropped.
	First, Last, Dropped uint64
	// Checkpoints is the number of verified checkpoints. Former is the number of
	// checkpoints signed under roots that the export does not contain. The final seal
	// also covers their records.
	Checkpoints, Former int
	// Seal is the seal at the end of the export.
	Seal Seal
}

// Verify reads an export and returns a Report, or a *Broken with the first error. roots
// are the certificates (DER) under which the seal may be signed. Without roots, Verify
// trusts the certificates in the export itself. That proves only that the export is
// consistent.
func Verify(r io.Reader, roots [][]byte) (Report, error) {
	v := &verifier{scan: bufio.NewScanner(r), trustedRoots: roots}
	v.scan.Buffer(make([]byte, 64<<10), maxLine)
	if err := v.header(); err != nil {
		return Report{}, err
	}
	for {
		line, ok := v.read()
		if !ok {
			return Report{}, v.errorf("the export ends without its seal, so records may be missing at its end: export it again")
		}
		if bytes.HasPrefix(line, []byte(`{"export_seal":`)) {
			return v.report, v.footer(line)
		}
		if err := v.record(line); err != nil {
			return Report{}, err
		}
	}
}

type verifier struct {
	scan         *bufio.Scanner
	line         int
	trustedRoots [][]byte
	roots        map[Hash]*x509.Certificate
	chain        chain
	report       Report
}

func (v *verifier) read() ([]byte, bool) {
	v.line++
	ok := v.scan.Scan()
	return v.scan.Bytes(), ok
}

func (v *verifier) errorf(format string, args ...any) error {
	if err := v.scan.Err(); err != nil {
		return &VerifyError{Line: v.line, What: err.Error()}
	}
	return &VerifyError{Line: v.line, What: fmt.Sprintf(format, args...)}
}

func (v *verifier) header() error {
	var h Header
	ok := false
	if v.line++; v.scan.Scan() {
		ok = json.Unmarshal(v.scan.Bytes(), &h) == nil && h.Format != 0
	}
	switch {
	case !ok:
		return v.errorf(`this is not an export of an audit trail: it does not begin with {"skep_audit":…}`)
	case h.Format != Format:
		return v.errorf("the export has format %d, this version reads format %d", h.Format, Format)
	}
	v.report.Cluster, v.report.History = h.Cluster, h.History
	v.roots = make(map[Hash]*x509.Certificate)
	trusted := h.Roots
	if len(v.trustedRoots) > 0 {
		trusted = v.trustedRoots
	}
	for _, der := range trusted {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return v.errorf("a root certificate is not readable: %v", err)
		}
		v.roots[HashOf(der)] = cert
	}
	return nil
}

// record verifies one record, and its signature if it is a checkpoint.
func (v *verifier) record(line []byte) error {
	if err := v.chain.next(line); err != nil {
		return v.errorf("%v", err)
	}
	r := v.chain.last
	if r.Did != Checkpoint || r.Seal == nil {
		return nil
	}
	if h, known := v.chain.hashOf(r.Seal.Seq); known && h != r.Seal.Hash {
		return v.errorf("record %d is a checkpoint that does not match record %d of this export", r.Seq, r.Seal.Seq)
	}
	root := v.roots[r.Seal.Root]
	if root == nil {
		v.report.Former++
		return nil
	}
	if r.Seal.check(ForTrail, root) != nil {
		return v.errorf("record %d is a checkpoint that the CA did not sign", r.Seq)
	}
	v.report.Checkpoints++
	return nil
}

// footer verifies the seal, and that no line follows it.
func (v *verifier) footer(line []byte) error {
	var f Footer
	if err := json.Unmarshal(line, &f); err != nil || f.Export == nil {
		return v.errorf("the seal is not readable")
	}
	s := f.Export
	if err := v.chain.checkDropped(); err != nil {
		return &VerifyError{What: err.Error()}
	}
	last, head := v.chain.end()
	switch {
	case s.Cluster != v.report.Cluster || s.History != v.report.History:
		return v.errorf("the seal has cluster %s, history %s; the first line has cluster %s, history %s",
			s.Cluster, s.History, v.report.Cluster, v.report.History)
	case s.Seq > last:
		return v.errorf("the seal covers records up to %d, but the export ends with record %d: its end is missing", s.Seq, last)
	case s.Seq < last:
		return v.errorf("the seal covers records up to %d, but the export ends with record %d: the records after %d were added", s.Seq, last, s.Seq)
	case s.Hash != head:
		return v.errorf("the seal does not match record %d: the record was changed", last)
	}
	root := v.roots[s.Root]
	switch {
	case len(s.Signature) == 0:
		return v.errorf("the seal has no signature: the records are consistent, but anyone could have created them")
	case root == nil && len(v.trustedRoots) > 0:
		return v.errorf("the seal is signed under the root with SHA-256 %s, which is not one of the given roots", s.Root)
	case root == nil:
		return v.errorf("the seal is signed under the root with SHA-256 %s, which the export does not contain", s.Root)
	case s.check(ForExport, root) != nil:
		return v.errorf("the CA did not sign this seal")
	}
	if _, more := v.read(); more {
		return v.errorf("the export continues after the seal")
	}
	v.report.Seal, v.report.First, v.report.Last, v.report.Dropped = *s, v.chain.first, last, max(1, v.chain.first)-1
	return nil
}

// A chain verifies the lines of a trail in order.
type chain struct {
	first  uint64
	hashes []Hash // of the lines from first on
	last   Record
	// prev is the previous hash in the first record.
	prev Hash
	// dropped is the newest Truncate record.
	dropped *Record
}

// next verifies that line follows from the previous one and adds it.
func (c *chain) next(line []byte) error {
	r, err := Parse(line)
	if err != nil {
		return fmt.Errorf("invalid record: %w", errors.Unwrap(err))
	}
	want, head := c.end()
	want++
	switch {
	case len(c.hashes) == 0:
		c.first, c.prev = r.Seq, r.Prev
	case r.Seq == want+1:
		return fmt.Errorf("record %d is missing: record %d follows record %d", want, r.Seq, want-1)
	case r.Seq > want:
		return fmt.Errorf("records %d to %d are missing: record %d follows record %d", want, r.Seq-1, r.Seq, want-1)
	case r.Seq < want:
		return fmt.Errorf("record %d follows record %d: it is repeated, inserted or out of order", r.Seq, want-1)
	case r.Prev != head:
		return fmt.Errorf("record %d does not contain the hash of record %d: record %d or record %d was changed", r.Seq, want-1, want-1, r.Seq)
	}
	c.hashes, c.last = append(c.hashes, HashOf(line)), r
	if r.Did == Truncate {
		c.dropped = &r
	}
	return nil
}

// end returns the number and hash of the last record, zero for an empty chain.
func (c *chain) end() (uint64, Hash) {
	if len(c.hashes) == 0 {
		return 0, Hash{}
	}
	return c.first + uint64(len(c.hashes)) - 1, c.hashes[len(c.hashes)-1]
}

// hashOf returns the hash of a record in the chain, or of the one before the first.
func (c *chain) hashOf(seq uint64) (Hash, bool) {
	switch {
	case len(c.hashes) == 0 || seq+1 < c.first || seq >= c.first+uint64(len(c.hashes)):
		return Hash{}, false
	case seq+1 == c.first:
		return c.prev, true
	}
	return c.hashes[seq-c.first], true
}

// checkDropped returns nil if the chain starts with record 1, or if a Truncate record
// explains the missing records before it.
func (c *chain) checkDropped() error {
	switch d := c.dropped; {
	case len(c.hashes) == 0:
		return nil
	case c.first == 1 && c.prev == (Hash{}) && d == nil:
		return nil
	case d == nil:
		return fmt.Errorf("records 1 to %d are missing, and no record says that they were dropped", c.first-1)
	case d.DroppedTo+1 != c.first:
		return fmt.Errorf("the first record is %d, but record %d says that the records up to %d were dropped", c.first, d.Seq, d.DroppedTo)
	case d.DroppedHash != c.prev:
		return fmt.Errorf("record %d does not contain the hash of the dropped record %d that record %d states", c.first, d.DroppedTo, d.Seq)
	}
	return nil
}
