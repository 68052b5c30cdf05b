package sendoff

import (
	"context"
	"fmt"
	"regexp"
)

// MySQL's driver has no method for its codes, and its code 1290 also stands for other options.
var readOnlyText = regexp.MustCompile(`\b25006\)|--(super-)?read-only|Running in read-only mode`)

func isReadOnly(err error) bool {
	return err != nil && (sqlState(err) == "25006" || readOnlyText.MatchString(fmt.Sprint(err)))
}

// testPool writes to the inbox and rolls back. The refusal may be the handler's own fault, as when it writes to a replica.
func (a *attempt[Tx]) testPool(ctx context.Context, refusal error) {
	a.called.Store(false)
	_ = a.transact(ctx, func(context.Context, Tx, *claimed) error { return refusal })
	a.stale.Store(a.hasDiscarded.Load())

	// Another attempt may have discarded the connection first. The relay excuses one lost connection.
	a.lost.Store(true)
}
