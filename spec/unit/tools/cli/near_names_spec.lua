-- The rule behind "did you mean ...?" (src/base/suggest.c).
local collections = require "moonclave.base.collections"
local program = require "moonclave.program"

local NAMES = collections.matches(
  [[accounts address all amount at backup balance categories cents check config count created_at
  customer_id customers deploy description email entries errors events exec export failures get
  health help id import invoices json key kill leader live member members month more name new next
  on orders pairs print put quantity query range rank replay reset restore rollback show sim
  snapshot sort sql start state status string table time token top type upgrade user_id users
  election_timeout_ms command_steps_max dry-run]],
  "%S+"
)

describe("the suggestion for an unknown name", function()
  it("is the name that a typing mistake came from", function()
    local typos = [[
      stauts=status statsu=status stats=status staus=status stat=state sate=state tsate=state
      strat=start memers=members membres=members mebmer=member helth=health healht=health
      heatlh=health hlep=help hepl=help deplyo=deploy depoly=deploy delpoy=deploy deply=deploy
      bakcup=backup backpu=backup rollbak=rollback rolback=rollback roll_back=rollback
      snapshto=snapshot snapshit=snapshot snap=snapshot cnofig=config confg=config conifg=config
      failure=failures falures=failures pritn=print pirnt=print prnt=print tpo=top ptu=put gte=get
      putt=put sq=sql coutn=count cuont=count rnage=range adress=address addres=address
      adres=address ammount=amount amout=amount balence=balance ballance=balance nmae=name
      naem=name nane=name emial=email e_mail=email mail=email quanity=quantity quantaty=quantity
      discription=description descripton=description costumer_id=customer_id custmers=customers
      customer=customers invoice=invoices invocies=invoices order=orders oders=orders user=users
      entry=entries entrys=entries category=categories userid=user_id userId=user_id ID=id
      createdAt=created_at created=created_at Status=status STATUS=status dryrun=dry-run
      dry_run=dry-run election_timeout=election_timeout_ms comand_step_max=command_steps_max]]
    for wrong, meant in typos:gmatch "(%S+)=(%S+)" do
      assert.equal(meant, program.nearest(wrong, NAMES), wrong)
    end
  end)

  it("is left out if the name is another word", function()
    local words = [[
      size sum set now nope total value x i n t db ls cd rm ps up in ok foo bar tmp len max min
      log list data date title price port post same game text team tag task items index info
      delete remove restart reload replace report support expire update updated_at deleted_at
      discount mount_point account_type owner_id order_id reader_id stop step store stock
      sleep search select send call cost city code kind keep limit level money
      election_count command_bytes]]
    for word in words:gmatch "%S+" do
      assert.is_nil(program.nearest(word, NAMES), word)
    end
  end)
end)
