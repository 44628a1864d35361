// Fences GORM's transactions, with and without prepared statements.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"baton"
	"baton/postgres"

	driver "gorm.io/driver/postgres"
	"gorm.io/gorm"
)

func work(ctx context.Context, g *baton.Guard) error {
	for _, prepares := range []bool{false, true} {
		db, err := gorm.Open(driver.Open(os.Getenv("DATABASE_URL")), &gorm.Config{PrepareStmt: prepares})
		if err != nil {
			return err
		}
		pool, _ := db.DB()
		db.Exec(postgres.Table).Exec("delete from baton_fence")
		if err := postgres.Register(ctx, pool, g); err != nil {
			return err
		}
		fence := func(tx *gorm.DB) error { return postgres.Fence(ctx, tx.Statement.ConnPool, g) }
		owned, outside := db.Transaction(fence), fence(db)
		db.Exec("update baton_fence set token = token + 1")
		fmt.Println("fenced", owned == nil, errors.Is(outside, postgres.ErrNotInTransaction),
			errors.Is(db.Transaction(fence), baton.ErrLost))
	}
	return nil
}

func main() {
	panic(baton.Singleton(context.Background(), baton.Options{Group: os.Getenv("GROUP")}, work))
}
