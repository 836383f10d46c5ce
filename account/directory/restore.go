package directory

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// RestoreState identifies the customer of an account across restores, and the account's newest restore.
//
// An account that a restore recreates gets a new creation time, like any new account. It therefore inherits no
// sessions, tokens or removed mail, which may be those of another customer who had the login in between.
type RestoreState struct {
	AccountCreated mail.Time `cbor:"1,keyasint"`
	Customer       mail.Time `cbor:"2,keyasint"`           // creation time of the first account that this one continues
	Seq            uint64    `cbor:"3,keyasint,omitempty"` // number of the newest restore
	Incomplete     bool      `cbor:"4,keyasint,omitempty"` // the account was recreated, and not all of its settings are back
}

// RestoreState returns the state of an account. An account without a usable record continues no other account.
func (r Reader) RestoreState(a *Account) (RestoreState, error) {
	v, err := r.R.Get(joinKey(restorePrefix, string(a.Login)))
	var s RestoreState
	if v == nil || kv.Decode(v, &s) != nil || s.AccountCreated != a.Created {
		s = RestoreState{AccountCreated: a.Created, Customer: a.Created}
	}
	return s, err
}

// PutRestoreState stores the state of an account.
func PutRestoreState(tx kv.Tx, login mail.Login, s RestoreState) error {
	return tx.Set(joinKey(restorePrefix, string(login)), kv.Encode(s))
}

// LocalPartOwner returns the account whose login or alias is local, or "" if there is none.
func (r Reader) LocalPartOwner(local string) (mail.Login, error) {
	return readOwner(r.R, localPartKey(local))
}

// CheckUnique returns a mail.Exists error if the login or an alias or RADIUS name of a belongs to another
// account.
func CheckUnique(tx kv.Tx, a *Account) error {
	result, err := checkUnique(tx, a)
	if err != nil {
		return err
	}
	return result.Err()
}

// RouteSetterOf returns the setter that gives a record these values of CustomerRoute and PartnerRoute.
func RouteSetterOf(customerRoute, partnerRoute bool) RouteSetter {
	switch {
	case partnerRoute:
		return RouteByPartner
	case customerRoute:
		return RouteByCustomer
	}
	return RouteByOperator
}
