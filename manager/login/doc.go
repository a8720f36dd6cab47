// Package login decides which ID tokens give a login, and with which role. For a request, call Parse, FindIssuer, Verify and
// Match. CheckIssuer and CheckRule validate what an admin stores.
//
// It is the only importer of go-jose. Package manager/control/logins fetches the keys and stores the logins.
//
// Invariants: it is pure. No error quotes a token: at most single claims of it, shortened. Only Verify makes the claims
// available to rules.
package login
