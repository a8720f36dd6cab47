package contextstore

import (
	"bytes"
	"crypto/ecdsa"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// format is the version of the context file. Other versions are rejected.
const format = 1

// MaxBytes limits the size of a context file.
const MaxBytes = 1 << 20

// file is the JSON form of a context. Keys and certificates are in PEM, so that openssl
// can read them.
type file struct {
	Format      int         `json:"format"`
	Cluster     id.ID       `json:"cluster"`
	User        string      `json:"user"`
	Role        string      `json:"role"`
	Teams       []grant     `json:"teams,omitempty"`
	Expires     time.Time   `json:"expires"`
	Roots       string      `json:"roots"`
	Certificate string      `json:"certificate"`
	Key         string      `json:"key"`
	Managers    managerList `json:"managers"`
	Last        string      `json:"last,omitempty"`
	Login       *Login      `json:"login,omitempty"`
	ImportedAt  time.Time   `json:"imported_at,omitzero"`
}

type grant struct {
	Team string `json:"team"`
	Role string `json:"role"`
}

type managerList struct {
	Index    uint64    `json:"index"`
	History  string    `json:"history"`
	ListedAt time.Time `json:"listed_at"`
	Managers []manager `json:"list"`
}

type manager struct {
	Node    id.ID    `json:"node"`
	Address string   `json:"address"`
	Keys    []string `json:"keys,omitempty"`
}

// Marshal encodes a context with its private key.
func (c *Context) Marshal() ([]byte, error) {
	key, err := encodeKey(c.key)
	if err != nil {
		return nil, err
	}
	who := c.Credential.Identity
	f := file{
		Format: format, Cluster: who.Cluster, User: who.Name, Role: c.Role.String(), Expires: who.NotAfter.UTC(),
		Roots: encodeCerts(c.Credential.Roots.DER()), Certificate: encodeCerts(c.Credential.Chain), Key: string(key),
		Managers: managerList{Index: c.Managers.GetIndex(), History: hex.EncodeToString(c.Managers.GetHistory()), ListedAt: c.ListedAt.UTC()},
		Last:     c.Last, Login: c.Login, ImportedAt: c.ImportedAt.UTC(),
	}
	for _, g := range c.Grants {
		f.Teams = append(f.Teams, grant{g.GetTeam(), g.GetRole().String()})
	}
	for _, m := range c.Managers.GetManagers() {
		one := manager{Address: m.GetAddress()}
		if one.Node, err = id.FromBytes(m.GetNode()); err != nil {
			return nil, fmt.Errorf("encode the list of managers: %w", err)
		}
		for _, k := range m.GetKeys() {
			one.Keys = append(one.Keys, hex.EncodeToString(k))
		}
		f.Managers.Managers = append(f.Managers.Managers, one)
	}
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	err = e.Encode(f)
	return b.Bytes(), err
}

// Parse decodes the result of Marshal. The user's identity comes from the certificate,
// not from the other fields. Errors never quote the key.
func Parse(data []byte) (*Context, error) {
	if len(data) > MaxBytes {
		return nil, fmt.Errorf("context of %d bytes: the maximum is %d", len(data), MaxBytes)
	}
	var f file
	if err := json.Unmarshal(data, &f); err != nil {
		return nil, errors.New("not a context: want the output of \"ctl user create\" or \"ctl context export\"")
	}
	if f.Format != format {
		return nil, fmt.Errorf("context of format %d: this version supports %d", f.Format, format)
	}
	cred, key, err := f.credential()
	if err != nil {
		return nil, fmt.Errorf("context: %w", err)
	}
	list, err := f.Managers.list()
	if err != nil {
		return nil, fmt.Errorf("context: managers: %w", err)
	}
	return &Context{Credential: cred, Role: modelv1.UserRole(modelv1.UserRole_value[f.Role]), Grants: f.grants(),
		Managers: list, ListedAt: f.Managers.ListedAt, Last: f.Last, Login: f.Login, ImportedAt: f.ImportedAt, key: key}, nil
}

func (f *file) grants() (all []*modelv1.Grant) {
	for _, g := range f.Teams {
		all = append(all, &modelv1.Grant{Team: g.Team, Role: modelv1.UserRole(modelv1.UserRole_value[g.Role])})
	}
	return all
}

func (f *file) credential() (*ca.UserCredential, *ecdsa.PrivateKey, error) {
	ders, err := decodeCerts(f.Roots)
	if err != nil {
		return nil, nil, fmt.Errorf("roots: %w", err)
	}
	roots, err := ca.ParseBundle(ders)
	if err != nil {
		return nil, nil, err
	}
	chain, err := decodeCerts(f.Certificate)
	if err != nil {
		return nil, nil, err
	}
	key, err := decodeKey([]byte(f.Key))
	if err != nil {
		return nil, nil, err
	}
	cred, err := ca.LoadUserCredential(chain, key, roots)
	return cred, key, err
}

// maxManagers limits the list of managers.
const maxManagers = 1000

func (l managerList) list() (*cav1.ManagerList, error) {
	if len(l.Managers) > maxManagers {
		return nil, fmt.Errorf("%d managers, the maximum is %d", len(l.Managers), maxManagers)
	}
	history, err := hex.DecodeString(l.History)
	if err != nil {
		return nil, fmt.Errorf("history: %w", err)
	}
	out := &cav1.ManagerList{Index: l.Index, History: history}
	for _, m := range l.Managers {
		one := &cav1.Manager{Node: m.Node.Bytes(), Address: m.Address}
		for _, k := range m.Keys {
			key, err := hex.DecodeString(k)
			if err == nil {
				_, err = ca.DigestFromBytes(key)
			}
			if err != nil {
				return nil, fmt.Errorf("key of %s: %w", m.Address, err)
			}
			one.Keys = append(one.Keys, key)
		}
		out.Managers = append(out.Managers, one)
	}
	return out, nil
}
