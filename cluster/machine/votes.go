package machine

import (
	"errors"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/votes"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// castVotes records the reports of an account or user mailbox. Those of a mailbox are not audited, because its owner
// can read the audit log.
func castVotes(tx *txn, c votes.Cast) error {
	a, err := votingAccount(tx, c.Login)
	if err != nil {
		return err
	}
	if err := c.Apply(tx.Tx, tx.Now, a.Customer()); err != nil {
		return err
	}
	if c.Personal {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectTraining, Login: a.Customer()})
	}
	if c.By == "" || a.IsMailbox() {
		return nil
	}
	for _, b := range c.Ballots {
		err = errors.Join(err, tx.audit(c.By, "filter report", "account/"+string(c.Login), b.String(), ""))
	}
	return err
}

func forgetVotes(tx *txn, c votes.Forget) (int, error) {
	a, err := votingAccount(tx, c.Login)
	if err != nil {
		return 0, err
	}
	n, err := c.Apply(tx.Tx, a.Customer())
	if err != nil || n == 0 {
		return 0, err
	}
	return n, tx.audit(c.By, "filter forget", "account/"+string(c.Login), fmt.Sprint("votes: ", n), "")
}

func votingAccount(tx *txn, login mail.Login) (*directory.Account, error) {
	a, err := directory.Reader{R: tx.Tx}.StoredAccount(login)
	if err == nil && a == nil {
		err = mail.Failf(mail.NotFound, "there is no account %s", login)
	}
	return a, err
}

// deleteVotes deletes the votes of an account or user mailbox that is about to be deleted.
func deleteVotes(tx *txn, login mail.Login) error {
	if !tx.Since(votes.Version) {
		return nil
	}
	customer, err := directory.Reader{R: tx.Tx}.Customer(login)
	if err = mail.IgnoreUndecodable(err); err != nil {
		return err
	}
	_, err = votes.Forget{Login: login}.Apply(tx.Tx, customer)
	return err
}

// initClusterDefaults gives a new cluster its filter defaults. It is called when the first protocol version becomes
// active, which also happens to the data of very old releases; those have accounts.
func initClusterDefaults(tx kv.Tx, version int) error {
	if version < policy.SharedVotesVersion {
		return nil
	}
	hasAccounts, err := directory.Reader{R: tx}.HasAccounts()
	if err != nil || hasAccounts {
		return err
	}
	return policy.InitCluster(tx)
}
