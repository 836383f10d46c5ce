package sendmail

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
	"bsmtpd/mail"
)

// Mailq prints the queue in the format of Postfix's mailq (guarantee C18).
func Mailq(ctx context.Context, a *cli.App, args []string) error {
	a.Started = true
	for _, arg := range args {
		switch arg {
		case "-v", "-Ac", "-Am": // ignored, but common in scripts
		case "-j":
			a.Output = "json"
		default:
			return cli.Usagef("mailq: option %s is not supported; for more options, see \"bsmtpd queue list --help\"", arg)
		}
	}
	return printQueue(ctx, a)
}

// printQueue implements mailq and "sendmail -bp".
func printQueue(ctx context.Context, a *cli.App) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	var messages, bytes int64
	for r, err := range cl.Messages(ctx, wire.Filter{}, client.Page{}) {
		if err != nil {
			return err
		}
		if r.QueueName == wire.StateMailbox {
			continue // Postfix would consider this mail delivered
		}
		if a.JSON() {
			if err := a.PrintJSON(r); err != nil {
				return err
			}
			continue
		}
		if messages == 0 {
			a.Printf("%-17s %8s %-19s %s\n", "----Queue ID-----", "--Size--", "---Arrival Time----", "--Sender/Recipient------")
		}
		messages++
		bytes += r.MessageSize
		printMailqEntry(a, &r)
	}
	if a.JSON() {
		return nil
	}
	if messages == 0 {
		a.Println("Mail queue is empty")
		return nil
	}
	s := "s"
	if messages == 1 {
		s = ""
	}
	_, err = fmt.Fprintf(a.Out, "-- %d Kbytes in %d Request%s.\n", (bytes+1023)/1024, messages, s)
	return err
}

// printMailqEntry prints one message in the long format of Postfix's showq. The ID is marked * if active or ! if
// held, and each delay reason appears in parentheses above its recipients.
func printMailqEntry(a *cli.App, r *wire.QueueRow) {
	id := r.QueueID
	switch r.QueueName {
	case wire.StateActive:
		id += "*"
	case wire.StateHold:
		id += "!"
	}
	a.Printf("%-17s %8d %-19s %s\n", id, r.MessageSize, output.UnixTime(r.ArrivalTime).Format("Mon Jan _2 15:04:05"), output.Sanitize(r.Sender))
	lastReason := ""
	for _, to := range r.Recipients {
		if to.DelayReason != lastReason && to.DelayReason != "" {
			a.Printf("%80s\n", "("+output.Sanitize(to.DelayReason)+")")
		}
		lastReason = to.DelayReason
		a.Printf("%46s %s\n", "", output.Sanitize(to.Address))
	}
	a.Println()
}

// retryDomains retries the queue of each domain: the account's queue for a customer domain, and the outbound queue
// otherwise.
func retryDomains(ctx context.Context, a *cli.App, domains []string) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	var queues []string
	for _, domain := range domains {
		name, err := cli.ParseDomain(strings.TrimPrefix(domain, "@"))
		if err != nil {
			return err
		}
		d, err := cl.Domain(ctx, name)
		queue := "account/" + string(d.Login)
		switch {
		case mail.KindOf(err) == mail.NotFound:
			queue = "out/" + string(name)
		case err != nil:
			return err
		}
		if !slices.Contains(queues, queue) {
			queues = append(queues, queue)
		}
	}
	return retryQueues(ctx, a, wire.QueueRetry{Queues: queues})
}

func retryQueues(ctx context.Context, a *cli.App, r wire.QueueRetry) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	result, err := cl.RetryQueues(ctx, r, func(p wire.Progress) {
		for _, msg := range p.Errors {
			a.Note("sendmail: %s", output.Sanitize(msg))
		}
	})
	if err == nil && result.Failed > 0 {
		err = fmt.Errorf("sendmail: %s could not be retried", output.Plural(result.Failed, "queue"))
	}
	return err
}

func retryMessages(ctx context.Context, a *cli.App, ids []string) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	for i, s := range ids {
		id, err := mail.ParseID(s)
		if err != nil {
			return cli.Usagef("sendmail: %v", err)
		}
		ids[i] = id.String()
	}
	result, err := cl.Act(ctx, wire.Action{Action: queuecmd.RetryAction.Name, IDs: ids, Reason: "sendmail -qI"}, nil)
	if err != nil {
		return err
	}
	if result.Done == 0 {
		return a.NoMatch("sendmail: no such message is queued")
	}
	return nil
}
