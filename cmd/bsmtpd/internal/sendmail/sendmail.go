package sendmail

import (
	"context"
	"errors"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// order is what a call of sendmail asks for.
type order struct {
	posting
	list, all  bool
	talks      bool // SMTP (-bs)
	sites, ids []string
}

// Run takes mail from programs on this machine, and does what an operator says to it about the
// queue. Mistakes in its use have the code that programs know.
func Run(ctx context.Context, a *cli.App, args []string) error {
	a.Started = true
	o, err := readOrder(args)
	if err == nil {
		err = obey(ctx, a, o)
	}
	var usage *cli.UsageError
	if errors.As(err, &usage) {
		return &cli.ExitError{Code: exUsage, Err: err}
	}
	return err
}

func obey(ctx context.Context, a *cli.App, o *order) error {
	switch {
	case o.list:
		return printQueue(ctx, a)
	case o.talks:
		return serveSMTP(ctx, a)
	case len(o.sites) > 0:
		return runSites(ctx, a, o.sites)
	case len(o.ids) > 0:
		return runIDs(ctx, a, o.ids)
	case o.all:
		return runQueues(ctx, a, wire.QueueRetry{All: true})
	}
	return take(a, &o.posting)
}

// withValue are the options that have a value, in the same word or the next. Those that readOrder
// does not know are of no meaning here; programs give them all the same.
const withValue = "ABCDFLNORVXfhopr"

// readOrder reads the options that programs really give, as sendmail and Postfix do.
func readOrder(args []string) (*order, error) {
	o := &order{}
	for i := 0; i < len(args); i++ {
		arg := args[i]
		if arg == "--" {
			o.letter.To = append(o.letter.To, args[i+1:]...)
			break
		}
		if len(arg) < 2 || arg[0] != '-' {
			o.letter.To = append(o.letter.To, arg)
			continue
		}
		option, value := arg[:2], arg[2:]
		if option == "-q" && (strings.HasPrefix(value, "R") || strings.HasPrefix(value, "I")) {
			option, value = arg[:3], arg[3:]
		}
		if value == "" && (len(option) == 3 || strings.Contains(withValue, option[1:])) {
			if i++; i == len(args) {
				return nil, cli.Usagef("sendmail: %s needs a value", option)
			}
			value = args[i]
		}
		if err := o.take(option, value); err != nil {
			return nil, err
		}
	}
	if len(o.letter.To) > 0 {
		o.letter.To = slices.Concat(split(o.letter.To)...)
	}
	return o, nil
}

// split takes several addresses out of one word, as old programs write them.
func split(words []string) (out [][]string) {
	for _, w := range words {
		if all := addresses(w); len(all) > 0 {
			out = append(out, all)
		} else {
			out = append(out, []string{w})
		}
	}
	return out
}

// take takes one option.
func (o *order) take(option, value string) error {
	switch option {
	case "-t":
		o.header = true
		if value != "" { // -ti
			return o.take("-"+value[:1], value[1:])
		}
	case "-i":
		o.dots = true
		if value != "" { // -it
			return o.take("-"+value[:1], value[1:])
		}
	case "-o":
		o.dots = o.dots || value == "i"
	case "-O":
		o.dots = o.dots || strings.EqualFold(value, "IgnoreDots") || strings.EqualFold(value, "IgnoreDots=true")
	case "-f", "-r":
		from := "" // nobody is to hear of it
		if all := addresses(value); len(all) > 0 {
			from = all[0] // also where a name stands before it
		}
		if strings.ContainsAny(from, " \t\r\n") {
			return exitWith(exDataErr, "-f: invalid address %q", value)
		}
		o.letter.From = &from
	case "-F":
		o.letter.FullName = value
	case "-N":
		o.letter.NotifyNever = strings.EqualFold(value, "never")
	case "-q":
		if value != "" {
			return cli.Usagef("sendmail: -q%s is not supported: the server has its own schedule; use -q, -qR DOMAIN or -qI ID", value)
		}
		o.all = true
	case "-qR":
		o.sites = append(o.sites, value)
	case "-qI":
		o.ids = append(o.ids, value)
	case "-b":
		switch value {
		case "m":
		case "p":
			o.list = true
		case "s":
			o.talks = true
		default:
			return cli.Usagef("sendmail: -b%s is not supported; only -bm, -bp and -bs are", value)
		}
	default:
		if !strings.Contains(withValue+"GIUdemnsvx", option[1:]) {
			return cli.Usagef("sendmail: unknown option %s", option)
		}
	}
	return nil
}
