// Calls the template, examples/warehouse and the app in this folder, at the URLs in its arguments.
package main

import (
    "context"
    "fmt"
    "os"

    "calls/nested"
    "calls/template"
    "calls/warehouse"
)

// A float64 would round this number to 9007199254740992.
const large int64 = 9007199254740993

var ctx = context.Background()

func must[T any](value T, err error) T {
    if err != nil {
        panic(fmt.Sprintf("%#v", err))
    }
    return value
}

func callTemplate(url string) {
    c := template.New(template.Config{ServerURL: url})
    item := must(c.Add(ctx, template.AddCommandArgs{Name: "nut", Count: 5}, nil))
    body := template.PostItemsByNameTakeRouteBody{Count: 2}
    undeclared := must(c.PostItemsByNameTake(ctx, "nut", body))
    items := must(c.List(ctx, template.ListQueryArgs{}, nil))
    fmt.Println(item.Count, undeclared, items[0].Name, items[0].Count)
}

func callWarehouse(url string) {
    c, due := warehouse.New(warehouse.Config{ServerURL: url}), large
    none := must(c.Pick(ctx, warehouse.PickCommandArgs{}, nil))
    must(c.Register(ctx, warehouse.RegisterCommandArgs{Email: "ann"}, nil))
    must(c.Describe(ctx, warehouse.DescribeCommandArgs{Sku: "n", Name: "nut"}, nil))
    must(c.Receive(ctx, warehouse.ReceiveCommandArgs{Sku: "n", Location: "A", Count: 9}, nil))
    items := []warehouse.PlaceCommandArgsItemsItem{{Sku: "n", Count: 2}}
    args := warehouse.PlaceCommandArgs{Email: "ann", Ref: "go", Items: items, Due: &due}
    order := must(c.Place(ctx, args, nil))
    picked := must(c.Pick(ctx, warehouse.PickCommandArgs{}, nil))
    lines := must(c.PackingList(ctx, warehouse.PackingListQueryArgs{Id: order.Id}, nil))
    fmt.Println(none == nil, order.Due, picked.Due, picked.Status, lines[0].Name)
}

func callNested(url string) {
    c := nested.New(nested.Config{ServerURL: url})
    args := nested.EchoCommandArgs{Id: large, Owner: &nested.EchoCommandArgsOwner{Id: large}}
    args.ByName = map[string][]nested.EchoCommandArgsByNameItemItem{"a": {{Id: large}}}
    args.Rows = append(args.Rows, emptyItem(args.Rows))
    echo := must(c.EchoCommand(ctx, args, nil))
    fmt.Println(echo.Id, echo.Owner.Id, echo.ByName["a"][0].Id, echo.Rows[0].Id)
    json := must(c.PostJson(ctx, nested.PostJsonRouteBody{Id: large}))
    form := must(c.PostForm(ctx, nested.PostFormRouteBody{Id: 7}))
    fmt.Println(json.Id, form.Id, c.DeleteLast(ctx))
}

// Makes an item of a list without naming its type, whose name may end in a hash.
func emptyItem[T any](_ []T) (item T) { return }

func main() {
    callTemplate(os.Args[1])
    callWarehouse(os.Args[2])
    callNested(os.Args[3])
}
