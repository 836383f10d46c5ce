package sendmail

import (
	"context"
	"errors"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// options holds a parsed sendmail command line.
type options struct {
	submission
	listQueue, retryAll    bool
	smtpMode               bool // SMTP on standard input (-bs)
	retryDomains, retryIDs []string
}

// Run implements the sendmail command, which submits mail from local programs and lists or retries the queue. Usage
// errors exit with EX_USAGE, as callers of sendmail expect.
func Run(ctx context.Context, a *cli.App, args []string) error {
	a.Started = true
	o, err := parseOptions(args)
	if err == nil {
		err = execute(ctx, a, o)
	}
	if _, ok := errors.AsType[*cli.UsageError](err); ok {
		return &cli.ExitError{Code: exUsage, Err: err}
	}
	return err
}

func execute(ctx context.Context, a *cli.App, o *options) error {
	switch {
	case o.listQueue:
		return printQueue(ctx, a)
	case o.smtpMode:
		return serveSMTP(ctx, a)
	case len(o.retryDomains) > 0:
		return retryDomains(ctx, a, o.retryDomains)
	case len(o.retryIDs) > 0:
		return retryMessages(ctx, a, o.retryIDs)
	case o.retryAll:
		return retryQueues(ctx, a, wire.QueueRetry{All: true})
	}
	return submit(a, &o.submission)
}

// optionsWithValue lists the options that take a value, either attached or as the next argument. Some of them are
// ignored, and are accepted only because programs pass them.
const optionsWithValue = "ABCDFLNORVXfhopr"

// parseOptions parses the commonly used options, as Sendmail and Postfix do.
func parseOptions(args []string) (*options, error) {
	o := &options{}
	for i := 0; i < len(args); i++ {
		arg := args[i]
		if arg == "--" {
			o.envelope.To = append(o.envelope.To, args[i+1:]...)
			break
		}
		if len(arg) < 2 || arg[0] != '-' {
			o.envelope.To = append(o.envelope.To, arg)
			continue
		}
		option, value := arg[:2], arg[2:]
		if option == "-q" && (strings.HasPrefix(value, "R") || strings.HasPrefix(value, "I")) {
			option, value = arg[:3], arg[3:]
		}
		if value == "" && (len(option) == 3 || strings.Contains(optionsWithValue, option[1:])) {
			if i++; i == len(args) {
				return nil, cli.Usagef("sendmail: %s needs a value", option)
			}
			value = args[i]
		}
		if err := o.set(option, value); err != nil {
			return nil, err
		}
	}
	if len(o.envelope.To) > 0 {
		o.envelope.To = slices.Concat(splitAddressArgs(o.envelope.To)...)
	}
	return o, nil
}

// splitAddressArgs splits each argument into addresses, because some older programs pass a comma-separated list.
func splitAddressArgs(args []string) (out [][]string) {
	for _, arg := range args {
		if addrs := parseAddressList(arg); len(addrs) > 0 {
			out = append(out, addrs)
		} else {
			out = append(out, []string{arg})
		}
	}
	return out
}

// set applies one option.
func (o *options) set(option, value string) error {
	switch option {
	case "-t":
		o.recipientsFromHeader = true
		if value != "" { // -ti
			return o.set("-"+value[:1], value[1:])
		}
	case "-i":
		o.ignoreDots = true
		if value != "" { // -it
			return o.set("-"+value[:1], value[1:])
		}
	case "-o":
		o.ignoreDots = o.ignoreDots || value == "i"
	case "-O":
		o.ignoreDots = o.ignoreDots || strings.EqualFold(value, "IgnoreDots") || strings.EqualFold(value, "IgnoreDots=true")
	case "-f", "-r":
		from := "" // the null sender
		if addrs := parseAddressList(value); len(addrs) > 0 {
			from = addrs[0] // strips any display name
		}
		if strings.ContainsAny(from, " \t\r\n") {
			return exitErrorf(exDataErr, "-f: invalid address %q", value)
		}
		o.envelope.From = &from
	case "-F":
		o.envelope.FullName = value
	case "-N":
		o.envelope.NotifyNever = strings.EqualFold(value, "never")
	case "-q":
		if value != "" {
			return cli.Usagef("sendmail: -q%s is not supported: the server has its own schedule; use -q, -qR DOMAIN or -qI ID", value)
		}
		o.retryAll = true
	case "-qR":
		o.retryDomains = append(o.retryDomains, value)
	case "-qI":
		o.retryIDs = append(o.retryIDs, value)
	case "-b":
		switch value {
		case "m":
		case "p":
			o.listQueue = true
		case "s":
			o.smtpMode = true
		default:
			return cli.Usagef("sendmail: -b%s is not supported; only -bm, -bp and -bs are", value)
		}
	default:
		if !strings.Contains(optionsWithValue+"GIUdemnsvx", option[1:]) {
			return cli.Usagef("sendmail: unknown option %s; usage: sendmail [-t] [-i] [-f SENDER] [-F NAME] [RECIPIENT...], "+
				"or one of -bp, -bs, -q, -qR DOMAIN and -qI ID", option+value)
		}
	}
	return nil
}
