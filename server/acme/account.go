package acme

import (
	"context"
	"errors"

	acmeapi "github.com/mholt/acmez/v3/acme"
)

// account returns the CA's account for the node's account key, and creates it if there is none.
//
// It always registers first, because some CAs refuse even a lookup that lacks the contact or the external account
// binding. A CA should return the existing account for a known key (RFC 8555 section 7.3.1), but some refuse a binding
// that is used or expired. The account is then looked up, or else taken from the store.
func (m *Manager) account(ctx context.Context, client *acmeapi.Client) (acmeapi.Account, error) {
	key, _, err := m.rsa.store.loadKey(accountKeyFile)
	if err != nil {
		return acmeapi.Account{}, err
	}
	keyOnly := acmeapi.Account{PrivateKey: key}
	thumbprint, err := keyOnly.Thumbprint()
	if err != nil {
		return keyOnly, err
	}
	id := m.cfg.Directory + " " + thumbprint
	account, err := m.register(ctx, client, keyOnly)
	if err != nil {
		existing, lookupErr := client.GetAccount(ctx, keyOnly)
		if lookupErr == nil {
			account, err = existing, nil
		} else if url := m.rsa.store.loadAccounts()[id]; url != "" && (isRejection(err) || isRejection(lookupErr)) &&
			problemType(lookupErr) != acmeapi.ProblemTypeAccountDoesNotExist {
			return acmeapi.Account{PrivateKey: key, Location: url, Status: acmeapi.StatusValid}, nil
		}
	}
	if err != nil {
		return account, err
	}
	if err := m.rsa.store.saveAccount(id, account.Location); err != nil {
		m.deps.Log.Warn("cannot record the URL of the ACME account", "error", err)
	}
	return account, nil
}

// register requests a new account with the configured contact and external account binding.
func (m *Manager) register(ctx context.Context, client *acmeapi.Client, account acmeapi.Account) (acmeapi.Account, error) {
	account.TermsOfServiceAgreed = true
	if m.cfg.Email != "" {
		account.Contact = []string{"mailto:" + m.cfg.Email}
	}
	if m.cfg.EABKeyID != "" {
		if err := account.SetExternalAccountBinding(ctx, client, acmeapi.EAB{KeyID: m.cfg.EABKeyID, MACKey: m.cfg.eabKey()}); err != nil {
			return account, err
		}
	}
	return client.NewAccount(ctx, account)
}

// isRejection reports whether the CA has objected to the contents of a request.
func isRejection(err error) bool {
	problem, _ := errors.AsType[acmeapi.Problem](err)
	return problem.Status/100 == 4 && problem.Type != acmeapi.ProblemTypeRateLimited
}

// accountAdvice returns a suffix for the error of a registration that names the settings to check. It may be empty.
func (c Config) accountAdvice(err error) (advice string) {
	switch kind := problemType(err); {
	case !isRejection(err):
		return ""
	case kind == acmeapi.ProblemTypeInvalidContact || kind == acmeapi.ProblemTypeUnsupportedContact:
		return "; set acme.email to an address that the CA accepts"
	case c.EABKeyID != "":
		advice = "; check acme.eab_key_id and acme.eab_key, and give each node its own if the CA accepts them only once"
	case kind == acmeapi.ProblemTypeExternalAccountRequired:
		advice = "; set acme.eab_key_id and acme.eab_key to the credentials from the CA"
	}
	if c.Email == "" {
		advice += "; some CAs require acme.email"
	}
	return advice
}
