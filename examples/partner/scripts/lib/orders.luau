--!strict
-- Reads an order file, and writes an order in the partner's format.

export type Order = { id: string, customer: string, sku: string, quantity: number, delivery: number }

-- An order costs three backend calls, and a script gets 1,000 by default.
local ORDERS_MAX = 300
local LOCAL_TIME: TimeParsing = { format = "%d.%m.%Y %H:%M", zone = "Europe/Berlin" }

local orders = {}

-- Raises an error for the file's author if any line is wrong.
function orders.read(bytes: string): { Order }
  local rows, info = native.csv.decode(bytes, {
    required = { "Order", "Customer", "SKU", "Quantity", "Delivery" },
    encoding = if utf8.len(bytes) then "utf-8" else "windows-1252",
    trim = true,
  })
  if #rows == 0 or #rows > ORDERS_MAX then
    error(`the file must have 1 to {ORDERS_MAX} orders`, 0)
  end
  local list: { Order }, seen: { [string]: boolean } = {}, {}
  for i, row in rows do
    local function check(valid: any, problem: string)
      if not valid then
        error(`line {info.lines[i]}: {problem}`, 0)
      end
    end
    local parsed, delivery = pcall(native.time.parse, row.Delivery, LOCAL_TIME)
    -- The order number becomes a file name.
    check(#row.Order <= 40 and row.Order:match("^[%w%-]+$"), "Order must be 1 to 40 letters, digits or hyphens")
    check(not seen[row.Order], "Order repeats an earlier line")
    check(row.Customer ~= "" and row.SKU ~= "", "Customer and SKU are required")
    check(#row.Quantity <= 6 and row.Quantity:match("^[1-9]%d*$"), "Quantity must be 1 to 999999")
    check(parsed and delivery > 0, "Delivery must look like 31.03.2027 14:30")
    seen[row.Order] = true
    local quantity = tonumber(row.Quantity) :: number
    list[i] = { id = row.Order, customer = row.Customer, sku = row.SKU, quantity = quantity, delivery = delivery }
  end
  return list
end

function orders.to_xml(order: Order): string
  return native.xml.encode({
    name = "Order",
    namespace = "urn:example:orders",
    attributes = { id = order.id },
    children = {
      { name = "Customer", text = order.customer },
      { name = "Item", attributes = { sku = order.sku, quantity = order.quantity } },
      { name = "Delivery", text = native.time.format(order.delivery) },
    } :: { any },
  }, { indent = 2 })
end

return orders
