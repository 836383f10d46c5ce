package quickstart

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

const (
	operatorName               = "admin"
	postmasterLogin mail.Login = "postmaster"

	// postmasterQuota leaves space for years of notifications and of DMARC and TLS reports.
	postmasterQuota = 1 << 30

	retryInterval = 100 * time.Millisecond
	leaderTimeout = 30 * time.Second
)

// provision creates what the first node needs in its data, through the admin socket. It keeps whatever exists.
func (r *run) provision(ctx context.Context, conf *config.Config) error {
	cl := client.Socket(r.app.Host.Net, r.adminSocket())
	defer cl.Close()
	if err := r.waitForLeader(ctx, cl); err != nil {
		return err
	}
	if err := r.addDKIMKey(ctx, cl, conf.Relay.DKIM.Domain); err != nil {
		return fmt.Errorf("create the DKIM key: %w", err)
	}
	if err := r.invite(ctx, cl, conf); err != nil {
		return fmt.Errorf("create the join token: %w", err)
	}
	if conf.SMTPD.Postmaster == string(r.postmaster) { // otherwise the operator has chosen another address since
		if err := r.addPostmaster(ctx, cl); err != nil {
			return fmt.Errorf("create the postmaster's mailbox: %w", err)
		}
	}
	if err := r.addOperator(ctx, cl); err != nil {
		return fmt.Errorf("create the operator: %w", err)
	}
	return nil
}

// waitForLeader returns once the server can read current data, which after a restart requires an election.
func (r *run) waitForLeader(ctx context.Context, cl *client.Client) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for {
		if _, err := cl.User(ctx, operatorName); mail.KindOf(err) != mail.Unavailable && ctx.Err() == nil {
			return nil // the next request reports any other error
		}
		if host.Sleep(ctx, retryInterval) != nil {
			return fmt.Errorf("the server is not ready or has no quorum; check \"%s\", and run this command again", r.clientCommand("cluster status"))
		}
	}
}

func (r *run) addDKIMKey(ctx context.Context, cl *client.Client, domain mail.Domain) error {
	if domain == "" {
		return nil
	}
	d, err := cl.DKIM(ctx, string(domain))
	if mail.KindOf(err) == mail.NotFound || err == nil && len(d.Keys) == 0 {
		d, err = cl.AddDKIM(ctx, string(domain), wire.AddDKIM{})
	}
	for _, key := range d.Keys {
		for _, record := range key.Records {
			r.result.dkim = append(r.result.dkim, dnsrecords.Record{Name: record.Name, Text: record.Text})
		}
	}
	return err
}

// postmasterAccount returns the account for the postmaster's address. On a new server its login is postmaster, and any
// other local part becomes an alias. The server defers mail for unknown users at the provider's domain only until it
// has an account with another login, and the users have yet to be imported.
func (r *run) postmasterAccount(ctx context.Context, cl *client.Client) (wire.Account, error) {
	local := r.postmaster.Local()
	account := wire.Account{Login: mail.Login(local), Quota: postmasterQuota}
	if account.Login == postmasterLogin {
		return account, nil
	}
	switch existing, err := cl.Account(ctx, postmasterLogin); {
	case err == nil && slices.Contains(existing.Aliases, local):
		return existing.Account, nil
	case mail.KindOf(err) != mail.NotFound:
		return account, err
	}
	for _, err := range cl.Accounts(ctx, client.Page{}) {
		return account, err
	}
	account.Login, account.Aliases = postmasterLogin, []string{local}
	return account, nil
}

func (r *run) addPostmaster(ctx context.Context, cl *client.Client) error {
	account, err := r.postmasterAccount(ctx, cl)
	if err != nil {
		return err
	}
	name := account.Login
	if _, err = cl.Account(ctx, name); err == nil {
		r.result.Mailbox = &login{Name: string(name)}
	}
	if mail.KindOf(err) != mail.NotFound {
		return err
	}
	if _, err := cl.AddAccount(ctx, account); err != nil {
		return err
	}
	password, err := cl.SetPassword(ctx, name, "", wire.SetPassword{})
	if err == nil {
		r.result.Mailbox = &login{Name: string(name), Password: password.Secret}
	}
	return err
}

func (r *run) addOperator(ctx context.Context, cl *client.Client) error {
	for user, err := range cl.Users(ctx, client.Page{}) {
		switch {
		case err != nil:
			return err
		case user.Role == "operator":
			r.result.Operator = &login{Name: user.Name}
			return nil
		}
	}
	if _, err := cl.User(ctx, operatorName); mail.KindOf(err) != mail.NotFound {
		if err == nil {
			r.warn("the user %s exists but is not an operator; create one with \"bsmtpd user add NAME\"", operatorName)
		}
		return err
	}
	password, err := cl.PutUser(ctx, operatorName, wire.PutUser{Role: "operator", Mail: r.postmaster, Generate: true})
	if err == nil {
		r.result.Operator = &login{Name: operatorName, Password: password.Secret}
	}
	return err
}

// invite creates one join token for the nodes from --cluster that are not members yet, and their commands.
func (r *run) invite(ctx context.Context, cl *client.Client, conf *config.Config) error {
	if len(r.otherNodes) == 0 {
		return nil
	}
	cluster, err := cl.Cluster(ctx)
	if err != nil {
		return err
	}
	names := map[string]bool{conf.Node.Name: true}
	missing := slices.Clone(r.otherNodes)
	for _, m := range cluster.Members {
		hostname, _, _ := net.SplitHostPort(m.Address)
		missing = slices.DeleteFunc(missing, func(name string) bool { return name == hostname })
		names[m.Node] = true
	}
	if len(missing) == 0 {
		return nil
	}
	order := wire.ClusterTokenRequest{Uses: len(missing)}
	token, err := cl.CreateClusterToken(ctx, order)
	for mail.KindOf(err) == mail.Unavailable && host.Sleep(ctx, retryInterval) == nil { // until the cluster CA exists
		token, err = cl.CreateClusterToken(ctx, order)
	}
	if err != nil {
		return err
	}
	r.result.Token, r.result.TokenExpires = token.Token+"@"+conf.Node.Cluster.AdvertisedAddr(), token.Expires
	for _, hostname := range missing {
		command := "bsmtpd quickstart " + hostname + " --join " + output.ShellQuote(r.result.Token)
		if names[nodeName(hostname)] { // as in mail.a.example and mail.b.example
			command += " --set node.name=" + hostname
		}
		if r.tlsCert != "" {
			command += " --tls-cert " + output.ShellQuote(r.tlsCert) + " --tls-key " + output.ShellQuote(r.tlsKey)
		}
		names[nodeName(hostname)] = true
		r.result.Join = append(r.result.Join, command)
	}
	return nil
}
